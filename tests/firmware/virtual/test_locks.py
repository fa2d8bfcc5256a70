"""A lock on virtual boards: never two outputs on, within the documented bounds."""

import re
import time

import pytest

from tests.rigs.simulated_time.clock import Thread
from tests.rigs.virtual.cluster import VirtualCluster
from tests.support.cli import output_of
from tests.support.harness.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards")]

OUTPUT = 5
APP = """
import asyncio, time
import raftnow
from machine import Pin

def report(event, lock):
    print("<{version} %s %d>" % (event, lock.token))

async def main(cluster):
    output = Pin({output}, Pin.OUT, value=0)
    while True:
        try:
            async with cluster.lock("pump") as lock:
                try:
                    while True:
                        report("on", lock)
                        output.on()
                        if await cluster.get("block", 0, stale=True):
                            while True:
                                report("blocks", lock)
                                time.sleep_us(60_000_000)
                        await asyncio.sleep(0.1)
                finally:
                    output.off()
        except raftnow.LockLost:
            pass
"""


class Pumps(VirtualCluster):
    """Three virtual boards that compete for the lock."""

    def __init__(self):
        super().__init__("test-locks", nodes=3, app=APP.format(version="first", output=OUTPUT))
        # The highest number of outputs that have been on at the same time.
        self.most_on = 0
        self._counting = Thread(target=self._watch_outputs)
        self._counting.start()

    def __exit__(self, *_):
        # The thread ends only when all boards are off.
        for name in self.boards.names:
            self.boards.kill(name)
        self._counting.join()
        super().__exit__()

    def _watch_outputs(self) -> None:
        """Keep `most_on` up to date, until all boards are off."""
        # A board has a process id only while it is on.
        while any(map(self.boards.pid, self.boards.names)):
            self.most_on = max(self.most_on, len(self.active_nodes()))
            time.sleep(0.01)

    def active_nodes(self) -> list[int]:
        return [
            node
            for node in self.cluster.initial_nodes
            if self.boards.level(self.board(node), OUTPUT)
        ]

    def blocked_nodes(self) -> list[int]:
        """Return the nodes whose app has blocked while it held the lock."""
        return [node for node in self.cluster.initial_nodes if " blocks " in self.console(node)]

    def await_holder(self, other_than: int = 0, version: str = "first") -> int:
        """Wait until a node that runs `version` has its output on, and return its id.

        The wait ignores node `other_than`. The default, 0, is no node's id.
        """

        def last_printed_version(node: int) -> str:
            return re.findall(r"<(\w+) on", self.console(node))[-1]

        def has_holder() -> bool:
            nodes = [node for node in self.active_nodes() if node != other_than]
            return any(last_printed_version(node) == version for node in nodes)

        wait_until(has_holder)
        return self.active_nodes()[0]


def test_never_two_outputs_on_when_the_holder_is_killed_cut_off_blocked_or_replaced(tmp_path):
    with Pumps() as pumps:
        # Kill the first holder, and wait for a successor.
        killed = pumps.await_holder()
        pumps.kill(killed)
        cut_off = pumps.await_holder(other_than=killed)
        pumps.start(killed)

        # Cut that successor off from all other boards.
        pumps.boards.isolate(pumps.board(cut_off))
        pumps.await_holder(other_than=cut_off)
        pumps.boards.air.heal()

        # While "block" is 1, any app that gets the lock blocks its node's event loop.
        output_of("set", "block", "1", on=pumps)
        wait_until(lambda: len(pumps.blocked_nodes()) > 1)

        output_of("set", "block", "0", on=pumps)
        pumps.await_holder()

        # Replace the app while a node holds the lock.
        (tmp_path / "second.py").write_text(APP.format(version="second", output=OUTPUT))
        output_of("app", "push", tmp_path / "second.py", on=pumps)
        pumps.await_holder(version="second")

    assert pumps.most_on == 1
