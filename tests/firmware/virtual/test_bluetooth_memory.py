"""A node takes Bluetooth's memory unless its app needs it, and restarts when that changes."""

import re

import pytest

from raftnow.tools.app import packing
from tests.rigs.virtual.cluster import VirtualCluster
from tests.support.cli import output_of
from tests.support.harness.waiting import WAIT_S, wait_until

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards")]

NOW_S = 1_800_000_000
RESTARTS = "raftnow: restarts, because the app"
# The string is enough for the host to keep Bluetooth. Virtual boards have no such module.
NEEDS_BLUETOOTH = "NAME = 'bluetooth'\n"
SLEEPS = "import asyncio\nasync def main(cluster):\n    await asyncio.sleep(1000)\n"
FAILS = "async def main(cluster):\n    raise ValueError('a bug')\n"
HOLDS = """
import asyncio
async def main(cluster):
    held = []
    for _ in range(%d):
        held.append(bytes(3000))  # Virtual boards count a third of that.
        await asyncio.sleep(0.01)
    await asyncio.sleep(1000)
"""
PREPARES = f"""
import asyncio, machine
async def main(cluster):
    if not machine.RTC().memory():
        machine.RTC().memory(b"x" * 2048)
        if cluster.node.id == 1:
            await cluster.set_time({NOW_S})
        await cluster.set("node %d" % cluster.node.id, 7)
        await asyncio.sleep(2)
        machine.RTC().datetime((2001, 1, 1, 0, 0, 0, 0, 0))
    print("SEES", machine.reset_cause(), len(machine.RTC().memory()), cluster.time())
    await asyncio.sleep(1000)
"""


class Site(VirtualCluster):
    def __init__(self, folder, bluetooth_memory=True, **options):
        super().__init__("test-bluetooth", nodes=3, bluetooth_memory=bluetooth_memory, **options)
        self.file = folder / "example.py"

    def push(self, source, code=0):
        self.file.write_text(source)
        return output_of("app", "push", self.file, on=self, code=code)

    def restarts(self):
        return [self.console(node).count(RESTARTS) for node in self.cluster.initial_nodes]

    def last_seen(self, node):
        """Return the reset cause, the size of the RTC memory and the time that PREPARES saw."""
        return re.findall(r"SEES (\d+) (\d+) (\w+)", self.console(node))[-1]


@pytest.fixture
def site(tmp_path):
    with Site(tmp_path) as site:
        yield site


def test_nodes_restart_only_if_a_push_changes_the_choice_and_the_push_says_so(site):
    for source, change, restarts in (
        (SLEEPS, None, 0),
        (NEEDS_BLUETOOTH + SLEEPS, "give Bluetooth its memory back", 1),
        (NEEDS_BLUETOOTH + SLEEPS + "OTHER = 1", None, 1),
        (SLEEPS, "give this app Bluetooth's memory", 2),
    ):
        output = site.push(source)

        assert (f"all nodes: a restart will {change}" in output) == (change is not None)
        assert ("restart" in output) == (change is not None)
        assert site.restarts() == [restarts] * 3


def test_app_that_fits_without_bluetooth_is_stopped_with_it_and_told_why(site):
    holds_40_kb = HOLDS % 40
    site.push(holds_40_kb)

    output = site.push(NEEDS_BLUETOOTH + holds_40_kb, code=1)

    assert re.search("ran out of memory.* but 21 KB .* while Bluetooth keeps its memory", output)


def test_time_rtc_memory_reset_cause_and_writes_survive_a_push_and_its_rollback(site):
    site.push(PREPARES)
    cause, _, _ = site.last_seen(1)

    output = site.push(NEEDS_BLUETOOTH + FAILS, code=1)
    wait_until(lambda: all(site.console(node).count("SEES") == 2 for node in (1, 2, 3)), WAIT_S)

    assert "ValueError: a bug" in output
    assert site.restarts() == [2, 2, 2]
    assert "the new app failed (example.py line 3: ValueError" in output_of("app", on=site)
    for node in 1, 2, 3:
        new_cause, rtc_bytes, time_s = site.last_seen(node)
        assert (new_cause, rtc_bytes) == (cause, "2048")
        assert NOW_S + 4 < int(time_s) < NOW_S + 60
        assert output_of("get", f"node {node}", on=site).strip() == "7"


def test_power_cut_during_the_restart_leaves_the_time_unknown(site):
    site.push(PREPARES)
    site.file.write_text(NEEDS_BLUETOOTH + PREPARES.replace("if not machine", "if 0 and machine"))
    for node in 1, 2, 3:
        board = site.boards._boards[site.board(node)]
        board.on_reset = lambda cause, board=board: setattr(board, "_cause", "power")

    output_of("app", "push", site.file, on=site)

    assert [site.last_seen(node) for node in (1, 2, 3)] == [("1", "0", "None")] * 3


def test_unmarked_app_keeps_bluetooth_until_it_is_pushed_again(site, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(packing, "NO_BLUETOOTH", b"")  # as an earlier host packs it
        site.push(SLEEPS)
    assert site.restarts() == [1, 1, 1]

    assert "give this app Bluetooth's memory" in site.push(SLEEPS)
    assert site.restarts() == [2, 2, 2]


def test_loose_app_file_keeps_bluetooth_even_after_a_soft_reset(site):
    board = site.board(1)
    site.boards.wait_for(board, "node 1, up")
    site.boards.type(board, "\3")
    site.boards.wait_for(board, "stopped from the keyboard")
    site.boards.ask(board, f"file = open('app.py', 'w'); file.write({SLEEPS!r}); file.close()")

    site.boards.type(board, "\4")

    site.boards.wait_for(board, RESTARTS + " needs")
    wait_until(lambda: "app.py" in output_of("app", on=site), WAIT_S)
    assert site.restarts() == [1, 0, 0]


def test_image_without_the_call_never_restarts_and_gets_the_smaller_budget(tmp_path):
    with Site(tmp_path, bluetooth_memory=False) as site:
        outputs = [
            site.push(NEEDS_BLUETOOTH + SLEEPS),
            site.push(f"DATA = {'x' * 5000!r}\n" + SLEEPS),
        ]

        assert site.boots() == [1, 1, 1]
    assert not any("restart" in output for output in outputs)
    assert "an app may hold 21 KB" in outputs[1]
