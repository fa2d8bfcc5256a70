"""Proves, again and again, that a copy of the store is up to date.

A node that answers may still be stale: it may be in a minority, or unable to reach the leader. A
copy is current as of a time only if it has everything that was committed by then.
"""

from collections.abc import Callable

from raftnow.client.connection.link import Link
from raftnow.client.connection.tasks import Task
from raftnow.client.protocol import queries
from raftnow.client.protocol.requests import DONE
from raftnow.raft.wire.message import LINEARIZABLE

GAP_MS = 5000  # A copy that was not confirmed for longer may be out of date.
_ASK_MS = 1000  # between two reads
_ANSWER_S = 2  # After this long without an answer, another node is asked.

type Commit = tuple[int, int]  # a time on the link's clock, and the commit index at that time


class Confirmation:
    """Compares a copy with the commit index, which a linearizable read through `link` gives.

    Attributes:
        confirmed_ms: The copy has all that was committed before this time, or None.
        leadership: (term, leader) according to the last read, or None.
    """

    def __init__(self, link: Link) -> None:
        self.confirmed_ms: int | None = None
        self.leadership: tuple[int, int] | None = None
        self._link = link
        self._index = -1
        self._overheard: Commit | None = None
        self._task = Task(self._run())

    def step(self, index: int, overheard: Commit | None = None) -> None:
        """Go on after a poll, with the copy's applied `index`. What is `overheard` saves a read."""
        self._index = index
        self._overheard = overheard
        self._task.step()

    async def _run(self) -> None:
        failures = 0
        while True:
            await self._link.sleep(0, is_patient=True)
            if self._overheard:
                await self._catch_up(*self._overheard)
            elif node := self._link.node_for_reads(failures):
                failures += not await self._read(node)

    async def _read(self, node: int) -> bool:
        link = self._link
        reading = link.client.read(node, link.now_ms(), LINEARIZABLE, queries.MEMBERS)
        await link.until(lambda: reading.finished, _ANSWER_S, is_patient=True)
        link.client.cancel(reading, link.now_ms())
        if reading.state == DONE:
            self.leadership = reading.leadership
            await self._catch_up(reading.started_ms, reading.applied_index)
        await self._wait(lambda: False, reading.started_ms + _ASK_MS)
        return reading.state == DONE

    async def _catch_up(self, at_ms: int, index: int) -> None:
        """Wait for the copy. Under constant writes, it might never reach the newest index."""
        if await self._wait(lambda: self._index >= index, at_ms + GAP_MS):
            self.confirmed_ms = max(at_ms, self.confirmed_ms or at_ms)

    async def _wait(self, is_done: Callable[[], bool], end_ms: int) -> bool:
        left_s = (end_ms - self._link.now_ms()) / 1000
        return is_done() or await self._link.until(is_done, left_s, is_patient=True)
