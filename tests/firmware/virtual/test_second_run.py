"""What one run of an app leaves to the next, on MicroPython."""

import re

import pytest

from raftnow.tools.build import modules, start_files
from tests.rigs.virtual.cluster import VirtualCluster
from tests.support.cli import output_of
from tests.support.harness.waiting import wait_until
from tests.support.second_runs import ENDINGS, LAMP, LEAVES_HANDLERS, VALVE

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards")]

KEEPS_DATA = """\
import gc, machine, raftnow, vfs
gc.collect()
print("FREE", gc.mem_free(), "BYTES")
data = [bytes(1500) for _ in range(20)]

class Card:
    def mount(self, *options):
        pass

async def main(cluster):
    %s
    if await cluster.cas("has run", None, True):
        raise raftnow.Unavailable("one outage")
"""
DATA_BYTES = 10_000  # A virtual board counts three of the host's bytes as one.
REFERENCES = {
    "pin handler": "machine.Pin(4, machine.Pin.IN).irq(lambda pin: 0)",
    "stopped timer": "machine.Timer(0, period=1000, callback=lambda timer: 0).deinit()",
    "mount": "vfs.mount(Card(), '/sd')",
}


def one_board(source: str) -> VirtualCluster:
    return VirtualCluster("test-second-run", nodes=1, app=source)


def test_timers_run_until_the_next_start_and_pins_keep_their_levels():
    with one_board(LEAVES_HANDLERS) as running:
        lines = running.boards.wait_for("node1", "DONE").splitlines()

        assert lines[-3:] == ["OLD TIMER", "SECOND RUN", "DONE"]
        assert running.boards.level("node1", VALVE) == 0
        assert running.boards.level("node1", LAMP) == 1


@pytest.mark.parametrize("statement", REFERENCES.values(), ids=REFERENCES)
def test_last_run_is_freed_after_an_outage_and_before_a_push(statement, tmp_path):
    app = tmp_path / "pushed.py"
    app.write_text(KEEPS_DATA % statement)
    with one_board(app.read_text()) as running:
        wait_until(lambda: running.console(1).count("BYTES") == 2)
        output_of("app", "push", str(app), on=running)
        wait_until(lambda: running.console(1).count("BYTES") == 3)

        first, *later = map(int, re.findall(r"FREE (\d+)", running.console(1)))
        assert min(later) > first - DATA_BYTES
        assert "Traceback" not in running.console(1)
        assert running.boots() == [1]


@pytest.mark.parametrize("size", [100, 300, 700, 1500])
def test_handler_of_an_app_that_has_filled_the_heap_causes_no_restart(size):
    fills = REFERENCES["pin handler"] + f"\n    while True: data.append(bytes({size}))"
    with one_board(KEEPS_DATA % fills) as running:
        running.boards.wait_for("node1", "restarts in 2 s")

        assert running.boots() == [1]


SLEEPS_OVER_BUDGET = """\
import gc, machine, time
from machine import Pin
from raftnow.firmware.board.loop import free_for_app

# This observer has its own globals, so that it does not keep the app in memory.
exec('''
def end(reason, original=chip.end, **details):
    print(reason, sorted(chip.wake_sources), "ENDS")
    original(reason, **details)
chip.end = end
''', {"chip": machine._chip})
data = []

def exceed_budget():
    gc.collect()
    for _ in range((free_for_app() + 2000) // 500):
        data.append(bytes(1450))
    time.sleep_ms(10)

async def main(cluster):
    await cluster.set("door", "open")
    Pin(33, Pin.IN).irq(trigger=Pin.WAKE_HIGH, wake=machine.DEEPSLEEP)
    try:
        %s
    finally:
        %s
"""
EXCEED = "exceed_budget()"
SLEEP = "machine.deepsleep(3_600_000)"


def start_battery_node(running: VirtualCluster, source: str) -> None:
    config = running.cluster.node_config(2) | {"voters": [], "vote": False}
    files = start_files() | {"/app.py": source}
    running.boards.add("node2", config, files=files, modules=modules())
    running.boards.start("node2")


@pytest.mark.parametrize(
    "statements",
    [(EXCEED, SLEEP), (SLEEP, EXCEED), (f"{REFERENCES['pin handler']}; {EXCEED}", SLEEP)],
    ids=["before the request", "after the request", "with a handler"],
)
def test_sleeper_that_exceeds_its_heap_budget_keeps_its_wake_up_pin(statements):
    with VirtualCluster("test-second-run", nodes=1) as running:
        start_battery_node(running, SLEEPS_OVER_BUDGET % statements)

        assert "deepsleep ['ext0'] ENDS" in running.boards.wait_for("node2", "ENDS")


def test_app_that_is_being_stopped_for_lack_of_memory_restarts_instead_of_sleeping():
    with VirtualCluster("test-second-run", nodes=1) as running:
        start_battery_node(running, SLEEPS_OVER_BUDGET % (f"{EXCEED}; time.sleep(5)", SLEEP))
        console = running.boards.wait_for("node2", "restarts in 2 s")

        assert "ran out of memory" in console
        assert "ENDS" not in console


def test_app_that_exceeds_its_heap_budget_loses_its_handlers_if_its_sleep_is_rejected():
    timer = "machine.Timer(0, period=20, callback=lambda timer: print('TICK'))"
    with one_board(SLEEPS_OVER_BUDGET % (f"{timer}; {EXCEED}", SLEEP)) as running:
        running.boards.wait_for("node1", "must not deep-sleep")
        output_of("set", "door", "closed", on=running)  # Lets time pass.

        assert "TICK" not in running.console(1).partition("must not deep-sleep")[2]


@pytest.mark.parametrize("source, report", ENDINGS.values(), ids=ENDINGS)
def test_app_is_reported_and_started_again(source, report):
    with one_board(source) as running:
        wait_until(lambda: running.console(1).count("BEGINS") == 2)

        assert report in running.console(1)


IMPORTS_IN_A_HANDLER = """\
import machine, sys
def tick(timer):
    import limits
    print("TICK")
async def main(cluster):
    import limits
    print("SEES", limits.MAX)
    if limits.MAX == 1:
        machine.Timer(0, period=500, callback=tick)
        sys.exit()
"""


def test_module_that_a_handler_imports_between_runs_does_not_outlast_a_push(tmp_path):
    (tmp_path / "pump.py").write_text(IMPORTS_IN_A_HANDLER)
    with one_board("async def main(cluster): pass") as running:
        (tmp_path / "limits.py").write_text("MAX = 1")
        output_of("app", "push", str(tmp_path), on=running, code=1)
        wait_until(lambda: "TICK" in running.console(1))

        (tmp_path / "limits.py").write_text("MAX = 2")
        output_of("app", "push", str(tmp_path), on=running)

        assert "SEES 2" in running.console(1)
