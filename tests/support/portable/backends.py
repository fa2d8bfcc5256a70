"""Both journal storage backends behind one interface, so that the same tests run on both."""

import binascii
import struct

from raftnow.firmware.flash.ring_storage import RingStorage
from raftnow.tools.sim.hardware.memory_flash import ERASED, SECTOR, MemoryFlash
from raftnow.tools.sim.hardware.memory_storage import MemoryStorage
from tests.rigs.portable.rng import Rng

# All tests share one flash image: MicroPython's heap rarely has space for a second one.
IMAGE = bytearray(8 * SECTOR)


def blank_flash(kind=MemoryFlash):
    """Erase the shared image, and return a flash chip of class `kind` on it."""
    for at in range(0, len(IMAGE), SECTOR):
        IMAGE[at : at + SECTOR] = ERASED
    return kind(8, Rng(1), IMAGE)


class RingBackend:
    """Journal storage on raw flash; `flash` is the simulated flash chip."""

    name = "ring"

    def __init__(self):
        self.flash = blank_flash()

    def open(self):
        """Simulate a restart: return a new storage object on the same medium."""
        self.flash.power_on()
        self.storage = RecordLocator(RingStorage(self.flash), self._locate)
        return self.storage

    def _locate(self, storage, size):
        """Return the flash address of the record of `size` bytes that was just appended."""
        return storage._newest * SECTOR + storage._write_at - size

    def flip(self, at, bit):
        self.flash.image[at] ^= 1 << bit

    def remove(self, at, end):
        """Remove the record at `at`..`end`. The rest of its sector moves up to close the gap."""
        image = self.flash.image
        sector_end = (at // SECTOR + 1) * SECTOR
        erased_bytes = b"\xff" * (end - at)
        image[at:sector_end] = image[end:sector_end] + erased_bytes


class Memory:
    """The in-memory storage that the other tests use."""

    name = "memory"

    def __init__(self):
        self._medium = MemoryStorage()

    def open(self):
        self._medium = MemoryStorage(self._medium.image)
        self.storage = RecordLocator(self._medium, lambda storage, size: len(storage.image) - size)
        # This storage buffers records until `sync`, so their offsets must allow for the buffer.
        self.storage.is_buffered = True
        return self.storage

    def flip(self, at, bit):
        self._medium.image[at] ^= 1 << bit

    def remove(self, at, end):
        image = self._medium.image
        self._medium.image = image[:at] + image[end:]


def backends():
    """Return a blank backend of each kind."""
    return RingBackend(), Memory()


class RecordLocator:
    """A storage wrapper that keeps the (begin, end) offsets of the first records in `records`."""

    def __init__(self, storage, locate):
        self._storage = storage
        self._locate = locate
        self.is_buffered = False
        self.records = []

    def __getattr__(self, name):
        return getattr(self._storage, name)

    def append(self, record, sequence):
        """Append `record`. For the first 100 records, save (start, end) offsets in `records`."""
        self._storage.append(record, sequence)
        at = self._locate(self._storage, len(record))
        if self.is_buffered:
            # `_locate` does not count the bytes that still wait for `sync`.
            at += len(self._storage.pending)
        if len(self.records) < 100:
            self.records.append((at, at + len(record)))

    def begin(self):
        self.records = []
        self._storage.begin()

    def finish(self):
        self._storage.finish()


def erased_header(magic):
    """Return the first header of a sector that firmware with this `magic` has erased once."""
    head = magic + struct.pack("<I", 1)
    return head + struct.pack("<I", binascii.crc32(head))
