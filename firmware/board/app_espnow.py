"""The module `_espnow` as an app sees it: every use raises ImportError.

So does importing `espnow` or `aioespnow`, because the former begins with `from _espnow import *`.
"""

# ruff: noqa: F822
# pyright: reportUnsupportedDunderAll=false
from raftnow.firmware.apps.run import NO_ESPNOW

__all__ = ("ESPNowBase",)


def __getattr__(name: str) -> None:
    raise ImportError(NO_ESPNOW)
