"""A NOR flash chip in an image file. Runs on CPython and MicroPython.

As on a chip, writing only clears bits, and an erase sets a sector of 4096 bytes to 0xFF. Each write
goes to the file at once, so a killed process loses exactly what it has not written yet. If an erase
takes time, it is done in 16 steps: a process that is killed meanwhile leaves a part of the sector,
as a chip does.
"""

import time

SECTOR = 4096
PAGE = 256
_ERASED = b"\xff" * SECTOR


class NorFlash:
    """An open image. Addresses and sizes are in bytes.

    `program_us`: time for writing a page (256 bytes), about 400 to 1000 on a chip. `erase_us`: time
    for erasing a sector, about 45000 to 80000 on a chip. 0: no time.
    """

    def __init__(self, path, program_us=0, erase_us=0):
        try:
            self._file = open(path, "r+b", 0)
        except TypeError:
            self._file = open(path, "r+b")  # MicroPython never buffers, and has no argument for it
        self.program_us = program_us
        self.erase_us = erase_us

    def close(self):
        self._file.close()

    def read(self, address, buffer):
        self._file.seek(address)
        self._file.readinto(buffer)

    def program(self, address, data):
        """Write `data`. This can only clear bits: the result is old AND new."""
        data = memoryview(data)
        for at in range(0, len(data), PAGE):
            page = bytes(data[at : at + PAGE])
            old = bytearray(len(page))
            self.read(address + at, old)
            if old != _ERASED[: len(page)]:
                both = int.from_bytes(old, "little") & int.from_bytes(page, "little")
                page = both.to_bytes(len(page), "little")
            if self.program_us:
                time.sleep(self.program_us / 1e6)
            self._file.seek(address + at)
            self._file.write(page)

    def replace(self, address, data):
        """Replace the bytes at `address` in one step. This is for data that ESP-IDF itself protects
        against power cuts."""
        self._file.seek(address)
        self._file.write(data)

    def erase(self, address):
        """Set the sector at `address`, a multiple of SECTOR, to 0xFF."""
        if not self.erase_us:
            self._file.seek(address)
            self._file.write(_ERASED)
            return
        for at in range(0, SECTOR, PAGE):
            time.sleep(self.erase_us * PAGE / SECTOR / 1e6)
            self._file.seek(address + at)
            self._file.write(_ERASED[:PAGE])
