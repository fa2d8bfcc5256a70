"""Runs the operations on one link in asyncio's event loop. See tasks.py."""

import asyncio
import contextlib

from raftnow.client.connection.link import Link
from raftnow.client.connection.tasks import NextPoll, Operation


class LoopRunner:
    """Lets the operations on `link` share one wait for its socket, and one poll after it."""

    def __init__(self, link: Link) -> None:
        self._link = link
        self._waiting: set[asyncio.Future[None]] = set()
        self._watcher: asyncio.AbstractEventLoop | None = None  # It wakes us for each datagram.
        self._is_closed = False
        self._is_poll_due = False

    async def run[T](self, operation: Operation[T], blind_poll_s: float) -> T:
        """Return the result of `operation`.

        The default loop of Windows cannot wait for the socket, and polls every `blind_poll_s`.
        """
        with contextlib.closing(operation):
            while True:
                try:
                    wanted: NextPoll = operation.send(None)
                except StopIteration as end:
                    return end.value
                if wanted.within_s:
                    await self._wait(wanted.within_s, blind_poll_s)
                else:
                    await asyncio.sleep(0)  # Other tasks get a turn even if no wait is needed.
                    self._is_poll_due = True
                if self._is_poll_due:
                    self._is_poll_due = False
                    self._link.poll()

    async def _wait(self, within_s: float, blind_poll_s: float) -> None:
        loop = asyncio.get_running_loop()
        if not self._waiting and not self._is_closed:
            with contextlib.suppress(NotImplementedError):
                loop.add_reader(self._link.transport.fileno(), self._wake)
                self._watcher = loop
        woken = loop.create_future()
        self._waiting.add(woken)
        wait_s = within_s if self._watcher else min(within_s, blind_poll_s)
        timer = loop.call_later(wait_s, self._wake)
        try:
            await woken
        finally:
            timer.cancel()
            self._waiting.discard(woken)
            if not self._waiting:
                self._stop_watching()

    def _wake(self) -> None:
        self._is_poll_due = True
        for woken in self._waiting:
            if not woken.done():
                woken.set_result(None)

    def _stop_watching(self) -> None:
        if self._watcher:
            self._watcher.remove_reader(self._link.transport.fileno())
            self._watcher = None

    def close(self) -> None:
        """Call this before the link is closed, whose socket's number another may then get."""
        self._is_closed = True
        self._stop_watching()
