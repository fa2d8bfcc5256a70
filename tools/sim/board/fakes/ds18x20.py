"""Fake `ds18x20`: a thermometer on a 1-Wire bus."""

import time

import _chip
from onewire import OneWire

_CONVERSION_MS = 750
_AT_POWER_ON = 85.0  # degrees Celsius, until the first conversion completes


class DS18X20:
    def __init__(self, onewire: OneWire) -> None:
        self.ow = onewire
        self._celsius = self._next = _AT_POWER_ON
        self._begun_ms = None
        self._feel()

    def _feel(self) -> float:
        return _chip.read_input(self.ow.pin._id, "thermometer", 21.0)

    def scan(self) -> list[bytearray]:
        return self.ow.scan()

    def convert_temp(self) -> None:
        """Start a conversion, which takes 750 ms."""
        self._next = round(self._feel() * 16) / 16
        self._begun_ms = time.ticks_ms()

    def read_temp(self, rom: bytes) -> float:
        """Return the last converted temperature, in degrees Celsius."""
        if self._begun_ms is not None:
            if time.ticks_diff(time.ticks_ms(), self._begun_ms) >= _CONVERSION_MS:
                self._celsius = self._next
        return self._celsius
