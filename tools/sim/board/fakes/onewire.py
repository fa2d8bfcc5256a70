"""Fake `onewire`: a 1-Wire bus with a single thermometer (ds18x20)."""

from machine import Pin

ROM = b"\x28raft01\x00"


class OneWireError(Exception):
    """The error of the real module, which apps catch. The fake never raises it."""


class OneWire:
    """The bus at `pin`."""

    def __init__(self, pin: Pin) -> None:
        self.pin = pin

    def scan(self) -> list[bytearray]:
        """Return the addresses of all devices on the bus."""
        return [bytearray(ROM)]
