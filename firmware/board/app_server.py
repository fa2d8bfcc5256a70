"""`asyncio.start_server` as an app sees it. Only an app that calls it loads this module."""

import sys
from asyncio.stream import start_server as _start_server  # type: ignore[not in the stubs]

from raftnow.firmware.board.supervisor import print_app_error
from raftnow.firmware.services import is_ip_address

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from typing import Any


def start_server(
    cb: Callable[..., Awaitable[object]], host: str, *arguments: Any, **options: Any
) -> Any:
    """Start a server. If the handler `cb` raises, close its connection and keep serving.

    Any client could provoke such an error, so it must not end the app. This function is a
    generator, which MicroPython can await.
    """

    async def handle(reader: Any, writer: Any) -> None:
        try:
            await cb(reader, writer)
        except MemoryError:
            raise  # End the app, so that the node gets memory back.
        except Exception as error:
            # The error is only printed. If it were logged, clients could wear out the flash.
            print("raftnow: a connection is closed, because its handler has failed")
            print_app_error(error)
            await writer.wait_closed()

    app_socket: Any = sys.modules["socket"]
    if host and not is_ip_address(host):
        # Resolve the name, and take the IP address from the first result.
        host = app_socket.getaddrinfo(host, 0)[0][-1][0]
    starting = _start_server(handle, host, *arguments, **options)
    # A server's sockets never block, so they do not need our wrapper, which takes 1 KB of heap.
    # `_start_server` imports `socket` before its first `await`. So run it up to that `await` with
    # the original module in place. No other task can run meanwhile.
    sys.modules["socket"] = app_socket.original
    try:
        starting.send(None)
    finally:
        sys.modules["socket"] = app_socket

    # `starting` has stopped at an `await`, but it yielded to us and not to the event loop. Yield to
    # the loop on its behalf, and pass any cancellation on to `starting`.
    try:
        yield
    except BaseException as error:
        starting.throw(error)
    return (yield from starting)
