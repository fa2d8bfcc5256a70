"""How many of a connection's calls are in flight, how fast they begin, and when they time out."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable

# A collector passes 100 frames a second, from all clients together. We take 83 of them.
_INTERVAL_MS = 12
_BURST = 8  # After a pause, this many more calls may begin together.


class Pace:
    """The rate limit that all calls of a connection share.

    Args:
        now_ms: The link's clock.
        sleep_ms: Keeps the link running for so many ms.
    """

    def __init__(
        self, now_ms: Callable[[], int], sleep_ms: Callable[[float], Awaitable[None]]
    ) -> None:
        self.now_ms = now_ms
        self._sleep_ms = sleep_ms
        self._next_ms = float("-inf")
        self._lock = asyncio.Lock()

    async def wait(self) -> None:
        """Return when the next call may begin."""
        async with self._lock:
            if self.now_ms() < self._next_ms:
                await self._sleep_ms(self._next_ms - self.now_ms())
            self._next_ms = max(self._next_ms, self.now_ms() - _BURST * _INTERVAL_MS) + _INTERVAL_MS


class Turns:
    """A queue for one kind of calls, of which `in_flight_max` run at once."""

    def __init__(self, in_flight_max: int, pace: Pace, timeout_ms: float) -> None:
        self.now_ms = pace.now_ms
        self._places = asyncio.Semaphore(in_flight_max)
        self._pace = pace
        self._timeout_ms = timeout_ms
        self._answered_ms = 0

    @contextlib.asynccontextmanager
    async def turn(
        self, queued_ms: int, is_wanted: Callable[[], bool] = lambda: True
    ) -> AsyncIterator[None]:
        """Wait for the turn of a call that was made at `queued_ms`. It lasts as long as the block.

        A call that has timed out, or is no longer wanted, sends nothing and so delays no other.
        """
        async with self._places:
            if is_wanted() and not self.is_late(queued_ms):
                await self._pace.wait()
            yield

    def note_answer(self) -> None:
        """Record that the cluster has just answered a call."""
        self._answered_ms = self.now_ms()

    def deadline_ms(self, queued_ms: int) -> float:
        """Return when a call times out. None does so merely because the queue is long."""
        return max(queued_ms, self._answered_ms) + self._timeout_ms

    def is_late(self, queued_ms: int) -> bool:
        """Return True if a call that was made at `queued_ms` has timed out."""
        return self.now_ms() >= self.deadline_ms(queued_ms)
