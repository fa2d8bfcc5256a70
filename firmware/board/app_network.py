"""The module `network` as an app and its libraries see it: `WLAN` is that of firmware.api.wlan."""

import network as _network

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

_guarded: "Any" = None  # firmware.board.board_runner sets this function, which wraps the class


def __getattr__(name: str) -> "Any":
    if name == "__all__":
        return [name for name in dir(_network) if not name.startswith("_")]
    value = getattr(_network, name)
    return _guarded(value) if name == "WLAN" else value
