"""What one run of an app leaves to the next, on MicroPython."""

import re

import pytest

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


def test_handler_of_an_app_that_has_filled_the_heap_causes_no_restart():
    fills = REFERENCES["pin handler"] + "\n    while True: data.append(bytes(1500))"
    with one_board(KEEPS_DATA % fills) as running:
        running.boards.wait_for("node1", "restarts in 2 s")

        assert running.boots() == [1]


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
