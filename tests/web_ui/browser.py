"""A web server for browser tests: the web UI of a demo in simulated time."""

import asyncio
import threading
from concurrent.futures import Future, ThreadPoolExecutor, as_completed
from pathlib import Path

from aiohttp import web

from raftnow.host_ui.web_server import Server
from raftnow.tools.demo.demo import Demo
from rigs.demo_clock import demos_in_simulated_time
from rigs.ports import free_tcp_port

_STEP_S = 0.02


class DemoSite:
    """A demo and its web server, which share simulated time in a thread of their own.

    A browser has its own clock, so simulated time is kept from running faster than real time. It
    may run slower, which causes no election and no timeout.

    Attributes:
        address: The URL of the web UI.
        is_serving: Clear it to stop the web server, and set it to start a new one.
        demo: The tools.demo.demo.Demo.
    """

    def __init__(self, file: Path):
        self.is_serving = True
        self._file = file
        self._port = free_tcp_port()
        self.address = f"http://127.0.0.1:{self._port}/"
        self._started: Future[None] = Future()
        self._ended = threading.Event()
        self._thread = ThreadPoolExecutor(1)

    def __enter__(self) -> "DemoSite":
        self._running = self._thread.submit(self._run)
        # Wait until the server listens. If its thread fails first, raise the thread's error.
        next(as_completed([self._started, self._running])).result()
        return self

    def __exit__(self, *_) -> None:
        self._ended.set()
        self._thread.shutdown()
        self._running.result()

    def _run(self) -> None:
        with demos_in_simulated_time(), Demo(file=self._file) as self.demo:
            asyncio.run(self._serve())

    async def _serve(self) -> None:
        """Start and stop the server as `is_serving` changes, until the site is closed."""
        while not self._ended.is_set():
            runner = web.AppRunner(Server(self.demo.cluster, "").app(), shutdown_timeout=_STEP_S)
            await runner.setup()
            await web.TCPSite(runner, "127.0.0.1", self._port).start()
            if not self._started.done():
                self._started.set_result(None)

            await self._idle_while(is_serving=True)
            await runner.cleanup()
            await self._idle_while(is_serving=False)

    async def _idle_while(self, is_serving: bool) -> None:
        """Let time pass until `self.is_serving` differs from `is_serving`, or the site closes."""
        # Each step waits in real time first, and then equally long in simulated time.
        while self.is_serving == is_serving and not self._ended.wait(_STEP_S):
            await asyncio.sleep(_STEP_S)
