"""The module `socket` as an app and its libraries see it.

The calls that wait come from firmware.board.waiting_socket, which takes heap only once an app uses
them.
"""

# ruff: noqa: F822
# pyright: reportUnsupportedDunderAll=false
import socket as original

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

# `from socket import *` needs `__all__`, and MicroPython 1.27 does not look it up through
# `__getattr__`. The names are written out, because a constant tuple takes no heap.
__all__ = (
    "AF_INET",
    "AF_INET6",
    "IPPROTO_IP",
    "IPPROTO_TCP",
    "IPPROTO_UDP",
    "IP_ADD_MEMBERSHIP",
    "MSG_DONTWAIT",
    "MSG_PEEK",
    "SOCK_DGRAM",
    "SOCK_RAW",
    "SOCK_STREAM",
    "SOL_SOCKET",
    "SO_BINDTODEVICE",
    "SO_BROADCAST",
    "SO_REUSEADDR",
    "TCP_NODELAY",
    "getaddrinfo",
    "socket",
)

# `backend` is the running app's Backend. `loaded` caches the module `waiting_socket`.
# firmware.board.board_runner resets both for each run of an app.
backend: Any = None
loaded: Any = None


def __getattr__(name: str) -> Any:
    """Take `socket` and `getaddrinfo` from `waiting_socket`, and other names from the original."""
    global loaded
    if name not in ("socket", "getaddrinfo"):
        return getattr(original, name)
    if loaded is None:
        from raftnow.firmware import load, unload

        load("board.waiting_socket")
        from raftnow.firmware.board import waiting_socket

        unload("board.waiting_socket")
        waiting_socket.lwip = original
        waiting_socket.backend = backend
        loaded = waiting_socket
    return getattr(loaded, name)
