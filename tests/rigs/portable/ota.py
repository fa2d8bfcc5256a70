"""ESP-IDF's choice between two slots, with rollback. Runs on CPython and MicroPython.

The rules are those of bootloader_utility.c and esp_ota_ops.c. tests/tools/image/test_two_slots.py
compares `boot` with the real bootloaders.
"""

import binascii
import hashlib
import struct

TYPE_CHECKING = False
if TYPE_CHECKING:
    from tests.rigs.portable.nor import NorFlash

NEW, PENDING, VALID, INVALID, ABORTED = range(5)
_FAILED = INVALID, ABORTED
_SECTOR = 4096
_RECORD = "<I20sII"  # sequence number, label, state, CRC of the sequence number
_UNSET = 0xFFFFFFFF
_DIGEST_BYTES = 32


class Ota:
    """The slots in `flash`. `table` has (type, subtype, address, size, label)."""

    def __init__(self, flash: "NorFlash", table: list) -> None:
        self._flash = flash
        places = {label: (address, size) for _, _, address, size, label in table}
        self._otadata = places["otadata"][0]
        self._slots = places["ota_0"], places["ota_1"]

    def _read(self, address: int, size: int) -> bytearray:
        data = bytearray(size)
        self._flash.read(address, data)
        return data

    def record(self, number: int) -> tuple:
        """Return (sequence number, or 0 if the record is damaged or blank; state)."""
        data = self._read(self._otadata + number * _SECTOR, struct.calcsize(_RECORD))
        sequence, _, state, crc = struct.unpack(_RECORD, data)
        is_intact = sequence != _UNSET and crc == binascii.crc32(data[:4], _UNSET)
        return sequence if is_intact else 0, state

    def _write(self, number: int, sequence: int, state: int) -> None:
        crc = binascii.crc32(struct.pack("<I", sequence), _UNSET)
        address = self._otadata + number * _SECTOR
        self._flash.erase(address)
        self._flash.program(address, struct.pack(_RECORD, sequence, b"\xff" * 20, state, crc))

    def _active(self) -> int | None:
        """Return the number of the usable record with the highest sequence number."""
        usable = [n for n in (0, 1) if self.record(n)[0] and self.record(n)[1] not in _FAILED]
        return max(usable, key=lambda number: self.record(number)[0]) if usable else None

    def selected(self) -> int:
        active = self._active()
        return 0 if active is None else (self.record(active)[0] - 1) % 2

    def image_size(self, slot: int) -> int:
        """Return the size of the image in `slot`, or 0 unless it ends with its SHA-256."""
        address, size = self._slots[slot]
        magic, segments = self._read(address, 2)
        end = 24
        for _ in range(segments if magic == 0xE9 else 0):
            end += 8 + struct.unpack("<I", self._read(address + end + 4, 4))[0]
            if end >= size - _SECTOR:
                return 0
        end = end // 16 * 16 + 16
        digest = hashlib.sha256()
        for at in range(0, end, _SECTOR):
            digest.update(self._read(address + at, min(_SECTOR, end - at)))
        is_intact = digest.digest() == self._read(address + end, _DIGEST_BYTES)
        return end + _DIGEST_BYTES if is_intact else 0

    def image(self, slot: int) -> bytes:
        return bytes(self._read(self._slots[slot][0], self.image_size(slot)))

    def boot(self) -> int | None:
        """Do what the bootloader does after a reset. Return the slot that it starts, if any."""
        for number in 0, 1:
            sequence, state = self.record(number)
            if state == PENDING:
                self._write(number, sequence, ABORTED)
        active = self._active()
        if active is not None and self.record(active)[1] == NEW:
            self._write(active, self.record(active)[0], PENDING)
        for slot in self.selected(), 1 - self.selected():
            if self.image_size(slot):
                if active is None:
                    self._write(0, slot + 1, VALID)
                return slot
        return None

    def set_boot(self, slot: int) -> None:
        active = self._active()
        if active is None:
            self._write(0, slot + 1, NEW)
        else:
            sequence = self.record(active)[0]
            self._write(1 - active, sequence + (slot + 1 - sequence) % 2, NEW)

    def mark_valid(self) -> None:
        """Mark the selected slot as valid, even if the other one runs."""
        active = self._active()
        if active is not None and self.record(active)[1] != VALID:
            self._write(active, self.record(active)[0], VALID)
