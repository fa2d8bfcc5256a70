"""Fake `neopixel`: a strip of addressable LEDs."""

import time

import _chip
import _pin


class NeoPixel:
    """A strip of `n` LEDs at `pin`. `bpp` is 3 (RGB) or 4 (RGBW)."""

    def __init__(self, pin: _pin.Pin, n: int, bpp: int = 3, timing: int = 1) -> None:
        _pin.claim(pin, is_output=True)
        self.pin = pin
        self.n = n
        self.bpp = bpp
        self._colours = [(0,) * bpp] * n
        self._byte_us = 10 if timing else 20  # 800 or 400 kbit/s
        self._show()  # Registers the strip as a part of the board.

    def __len__(self) -> int:
        return self.n

    def __setitem__(self, at: int, colour: tuple[int, ...]) -> None:
        # The errors have the same texts as in MicroPython's driver.
        if len(colour) < self.bpp:
            raise IndexError("tuple index out of range")
        if not 0 <= at < self.n:
            raise IndexError("bytearray index out of range")
        self._colours[at] = tuple([part & 255 for part in colour[: self.bpp]])

    def __getitem__(self, at: int) -> tuple[int, ...]:
        return self._colours[at]

    def fill(self, colour: tuple[int, ...]) -> None:
        for at in range(self.n):
            self[at] = colour

    def write(self) -> None:
        """Show the colours that were set. ports/esp32/machine_bitstream.c waits for each bit."""
        time.sleep_us(self.n * self.bpp * self._byte_us)
        self._show()

    def _show(self) -> None:
        _chip.tell(
            {"pin": _pin.number_of(self.pin), "colours": [list(colour) for colour in self._colours]}
        )
