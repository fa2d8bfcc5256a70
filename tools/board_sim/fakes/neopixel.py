"""Fake `neopixel`: a strip of addressable LEDs."""

import time

import _chip
import _pin
from _mp_args import get_int

# A strip keeps its colours until the next `write`, also while its app restarts.
_shown = dict(_chip.settings.get("colours", {}))


class NeoPixel:
    """A strip of `n` LEDs at `pin`. `bpp` is 3 (RGB) or 4 (RGBW)."""

    def __init__(self, pin: _pin.Pin, n: int, bpp: int = 3, timing: int = 1) -> None:
        # The errors are those of micropython-lib's driver, which keeps the colours in a bytearray.
        if get_int(n * bpp) < 0:
            raise MemoryError("memory allocation failed")
        if not isinstance(pin, _pin.Pin):
            raise AttributeError("'%s' object has no attribute 'init'" % type(pin).__name__)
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
        parts = [colour[index] & 255 for index in range(self.bpp)]
        self._colours[self._check_index(at)] = tuple(parts)

    def __getitem__(self, at: int) -> tuple[int, ...]:
        return self._colours[self._check_index(at)]

    def _check_index(self, at: int) -> int:
        if not -self.n <= get_int(at) < self.n:
            raise IndexError("bytearray index out of range")
        return at

    def fill(self, colour: tuple[int, ...]) -> None:
        for at in range(self.n):
            self[at] = colour

    def write(self) -> None:
        """Show the colours that were set. ports/esp32/machine_bitstream.c waits for each bit."""
        time.sleep_us(self.n * self.bpp * self._byte_us)
        _shown[_pin.number_of(self.pin)] = list(self._colours)
        self._show()

    def _show(self) -> None:
        pin = _pin.number_of(self.pin)
        colours = _shown.get(pin, self._colours)
        _chip.tell({"pin": pin, "colours": [list(colour) for colour in colours]})
