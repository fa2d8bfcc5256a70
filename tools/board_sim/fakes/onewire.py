"""Fake `onewire`: a 1-Wire bus with a single thermometer (ds18x20)."""

import time

import _pin
from machine import Pin

ROM = b"\x28raft01\x00"
# From extmod/modonewire.c.
_RESET_US = 960
_BIT_US = 70


def _block(resets: int, count: int) -> None:
    """Block for as long as the bus needs for its `resets`, and to send or receive `count` bytes."""
    time.sleep_us(resets * _RESET_US + 8 * count * _BIT_US)


class OneWireError(Exception):
    """The error of the real module, which apps catch. The fake never raises it."""


class OneWire:
    """The bus at `pin`."""

    def __init__(self, pin: Pin) -> None:
        _pin.claim(pin, is_output=True)
        self.pin = pin

    def scan(self) -> list[bytearray]:
        """Return the addresses of all devices on the bus."""
        _block(1, 1 + 3 * len(ROM))  # Each bit of an address is read twice, and written once.
        return [bytearray(ROM)]
