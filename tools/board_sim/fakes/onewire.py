"""Fake `onewire`: a 1-Wire bus with a single thermometer (ds18x20)."""

import _pin
from _onewire_timing import block

ROM = b"\x28raft01\x00"


class OneWireError(Exception):
    """The error of the real module, which apps catch. The fake never raises it."""


class OneWire:
    """The bus at `pin`."""

    def __init__(self, pin: _pin.Pin) -> None:
        _pin.claim(pin, is_output=True)
        self.pin = pin

    def scan(self) -> list[bytearray]:
        """Return the addresses of all devices on the bus."""
        block(1, 1 + 3 * len(ROM))  # Each bit of an address is read twice, and written once.
        return [bytearray(ROM)]
