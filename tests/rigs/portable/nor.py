"""A NOR flash chip backed by an image file. Runs on CPython and MicroPython.

As on a chip, programming only clears bits, and an erase sets a 4096-byte sector to 0xFF. Writes are
unbuffered, so a killed process loses exactly what it has not written yet. A timed erase proceeds in
16 steps, so killing the process can leave a sector partially erased, as a power cut does.
"""

try:
    # Only MicroPython has sleep_us. On an ESP32, time.sleep would round down to milliseconds.
    from time import sleep_us  # pyright: ignore[reportAttributeAccessIssue]
except ImportError:
    from time import sleep

    def sleep_us(us: int) -> None:
        sleep(us / 1e6)


SECTOR = 4096
PAGE = 256
_ERASED = b"\xff" * SECTOR


class NorFlash:
    """An open flash image. Addresses and sizes are in bytes.

    Args:
        path: The image file.
        program_us: The time to program a 256-byte page; about 400 to 1000 on a chip.
        erase_us: The time to erase a sector; about 45000 to 80000 on a chip.
    """

    def __init__(self, path: str, program_us: int = 0, erase_us: int = 0) -> None:
        try:
            self._file = open(path, "r+b", 0)
        except TypeError:
            # MicroPython never buffers a file, and has no argument for buffering.
            self._file = open(path, "r+b")
        self.program_us = program_us
        self.erase_us = erase_us

    def close(self) -> None:
        self._file.close()

    def read(self, address: int, buffer: bytearray) -> None:
        self._file.seek(address)
        self._file.readinto(buffer)

    def program(self, address: int, data: bytes | memoryview) -> None:
        """Write `data`. This can only clear bits: the result is old AND new."""
        data = memoryview(data)
        for at in range(0, len(data), PAGE):
            page = bytes(data[at : at + PAGE])
            old = bytearray(len(page))
            self.read(address + at, old)
            is_erased = old == _ERASED[: len(page)]
            if not is_erased:
                both = int.from_bytes(old, "little") & int.from_bytes(page, "little")
                page = both.to_bytes(len(page), "little")
            if self.program_us:
                sleep_us(self.program_us)
            self._file.seek(address + at)
            self._file.write(page)

    def replace(self, address: int, data: bytes | memoryview) -> None:
        """Overwrite the bytes at `address` atomically.

        Real flash cannot do that. This stands in for NVS, which ESP-IDF protects from power cuts.
        """
        self._file.seek(address)
        self._file.write(data)

    def erase(self, address: int) -> None:
        """Set the sector at `address`, a multiple of SECTOR, to 0xFF."""
        if not self.erase_us:
            self._file.seek(address)
            self._file.write(_ERASED)
            return
        # A slow erase proceeds page by page, so that a power cut can leave it half done.
        for at in range(0, SECTOR, PAGE):
            sleep_us(self.erase_us * PAGE // SECTOR)
            self._file.seek(address + at)
            self._file.write(_ERASED[:PAGE])
