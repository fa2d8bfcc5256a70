"""The module `network` as an app and its libraries see it: `WLAN` is that of firmware.api.wlan."""

import network as _network

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

# MicroPython 1.27 does not ask `__getattr__` for this.
__all__ = tuple([name for name in dir(_network) if name[0] != "_"])  # type: ignore[varies by chip]
_guarded: "Any" = None  # firmware.board.board_runner sets this function, which wraps the class


def __getattr__(name: str) -> "Any":
    value = getattr(_network, name)
    return _guarded(value) if name == "WLAN" else value
