"""The order and the pace of the writes that a script's tasks make at once."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from typing import NamedTuple

from raftnow.firmware.store.kvstore import parse
from raftnow.raft.state.sessions import WINDOW

# The other half of the session's window lets writes go on while a lost one is repeated.
_IN_FLIGHT_MAX = WINDOW // 2
# A collector passes 100 frames a second, from all clients together. We take 83 of them.
_INTERVAL_MS = 12


class Turn(NamedTuple):
    """A write may be sent from `start_ms` on, and times out at `end_ms`."""

    start_ms: float
    end_ms: float


class WriteQueue:
    """Lets a write begin once the earlier writes to its keys have ended.

    Nodes apply writes in the order of their arrival, which a lost frame would otherwise change.

    Attributes:
        answered_ms: When the cluster last answered a write. The owner sets it. A write's timeout
            counts from then, so that none times out merely because the queue is long.
    """

    def __init__(self, now_ms: Callable[[], int], timeout_ms: float) -> None:
        self.answered_ms = 0
        self._now_ms = now_ms
        self._timeout_ms = timeout_ms
        self._start_ms = 0.0  # of the last turn
        self._slots = asyncio.Semaphore(_IN_FLIGHT_MAX)
        # {key: a future that is done once the last write to it, and all before that, have ended}
        self._last: dict[bytes, asyncio.Future[None]] = {}

    @contextlib.asynccontextmanager
    async def turn(self, command: bytes) -> AsyncIterator[Turn]:
        """Wait for the turn of `command`, which lasts until the block ends."""
        queued_ms = self._now_ms()
        keys = {key for _, key, _ in parse(command) or ()}
        earlier = {self._last[key] for key in keys if key in self._last}
        ended = asyncio.get_running_loop().create_future()
        self._last |= dict.fromkeys(keys, ended)

        def end(_: object = None) -> None:
            ended.set_result(None)
            for key in keys:
                if self._last[key] is ended:
                    del self._last[key]

        try:
            if earlier:
                await asyncio.wait(earlier)
            async with self._slots:
                yield self._next_turn(max(queued_ms, self.answered_ms) + self._timeout_ms)
        finally:
            # If this write is cancelled in the queue, later ones must not overtake earlier ones.
            if pending := [future for future in earlier if not future.done()]:
                asyncio.gather(*pending).add_done_callback(end)
            else:
                end()

    def _next_turn(self, end_ms: float) -> Turn:
        now_ms = self._now_ms()
        if now_ms >= end_ms:
            return Turn(now_ms, end_ms)  # It is never sent, so it delays no other write.
        # After a pause, a few writes may start together. Cancelled writes delay others little.
        slack_ms = _IN_FLIGHT_MAX * _INTERVAL_MS
        start_ms = max(self._start_ms + _INTERVAL_MS, now_ms - slack_ms)
        self._start_ms = min(start_ms, now_ms + slack_ms)
        return Turn(self._start_ms, end_ms)
