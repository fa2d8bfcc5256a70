"""The module `_espnow` as an app sees it: every use raises ImportError.

Importing `espnow` or `aioespnow` fails too, because `espnow` begins with `from _espnow import *`.
"""

# ruff: noqa: F822
# pyright: reportUnsupportedDunderAll=false
from raftnow.firmware.apps.run import NO_ESPNOW

__all__ = ("ESPNowBase",)


def __getattr__(name: str) -> None:
    raise ImportError(NO_ESPNOW)
