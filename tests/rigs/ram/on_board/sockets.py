"""Measure the heap that sockets cost an app, on the official image."""

import gc
import json

from stub_hardware import put_modules

put_modules(b"", None, None, None)
from raftnow.firmware.board.board_runner import app_socket  # noqa: E402


def used() -> int:
    """Return the bytes of heap in use after a garbage collection."""
    gc.collect()
    return gc.mem_alloc()


def main() -> None:
    """Print, as JSON, how much heap the socket code and the DNS resolver take."""
    before = used()
    # The first use of this attribute loads the socket code.
    assert app_socket.socket
    with_sockets = used()
    __import__("raftnow.firmware.wifi.dns")
    __import__("raftnow.firmware.board.stream")
    resolver_bytes = used() - with_sockets
    print(json.dumps({"code_bytes": with_sockets - before, "resolver_bytes": resolver_bytes}))


main()
