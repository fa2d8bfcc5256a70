"""The module `network` as an app and its libraries see it: `WLAN` is that of firmware.apps.wlan."""

import network as original

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

# `from network import *` needs `__all__`, and MicroPython 1.27 does not look it up through
# `__getattr__`.
__all__ = tuple([name for name in dir(original) if name[0] != "_"])  # type: ignore[varies by chip]
# firmware.board.board_runner sets this to a function that wraps the chip's class WLAN.
guarded: Any = None


def __getattr__(name: str) -> Any:
    value = getattr(original, name)
    return guarded(value) if name == "WLAN" else value
