"""The chips of the timing model: their clocks, their flash, and its caches.

docs/reference/benchmarks.md has the source of each number. None was compared with a real chip.
"""

from typing import NamedTuple

LINE_BYTES = 32  # of every cache below
CYCLES_PER_INSTRUCTION = 1.7
# The flash's clock cycles for one line of the cache: 152 with two data lines and 84 with four, and
# 5 % more for the cache itself.
DIO = 160
QIO = 88
FAST_FLASH_MHZ = 80  # a plain ESP32's flash clock with the setting `fast_flash`
# The cost table is measured on an ESP32-C3 image with fake hardware. An Xtensa core needs fewer
# instructions for the same work, and real hardware and its drivers add misses.
_XTENSA = 0.8
_RISC_V = 1.0
_MISSES_FACTOR = 1.15


class Cache(NamedTuple):
    """A set-associative cache of the flash.

    Attributes:
        is_lru: Whether a miss replaces the least recently used line of its set, or else the oldest.
    """

    kilobytes: int
    ways: int
    is_lru: bool = False


class Chip(NamedTuple):
    """A chip that runs the official MicroPython image. `_replace` gives it other clocks.

    Attributes:
        name: Its name in esptool, and in the cost table.
        mhz: The processor's clock.
        flash_mhz: The flash's clock.
        flash_mode: DIO or QIO.
        instructions_factor: Its instructions for each one of the cost table.
        cache: The cache of machine code.
        data_cache: That of constants and frozen bytecode, or None if they share `cache`.
        has_one_rate: Whether its radio sends at 1 Mbit/s, whatever the setting `rate` says.
    """

    name: str
    mhz: int
    flash_mhz: int
    flash_mode: int
    instructions_factor: float
    cache: Cache
    data_cache: Cache | None = None
    has_one_rate: bool = False

    def duration_us(self, instructions: float, misses: float) -> float:
        """Return how long some work takes, from its counts in the cost table."""
        cycles = self.instructions_factor * instructions * CYCLES_PER_INSTRUCTION
        flash_cycles = _MISSES_FACTOR * misses * self.flash_mode
        return cycles / self.mhz + flash_cycles / self.flash_mhz


ESP32 = Chip("ESP32", 240, 40, DIO, _XTENSA, Cache(32, ways=2, is_lru=True))
S3 = Chip("ESP32-S3", 240, 80, QIO, _XTENSA, Cache(16, ways=8), Cache(32, ways=4))
C3 = Chip("ESP32-C3", 160, 80, DIO, _RISC_V, Cache(16, ways=8))
C6 = Chip("ESP32-C6", 160, 80, DIO, _RISC_V, Cache(32, ways=4), has_one_rate=True)
CHIPS = {chip.name: chip for chip in (ESP32, S3, C3, C6)}
