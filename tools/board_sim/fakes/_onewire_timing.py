"""The time that transfers take on a 1-Wire bus, from extmod/modonewire.c."""

import time

_RESET_US = 960
_BIT_US = 70


def block(resets: int, count: int) -> None:
    """Block for as long as the bus needs for its `resets`, and to send or receive `count` bytes."""
    time.sleep_us(resets * _RESET_US + 8 * count * _BIT_US)
