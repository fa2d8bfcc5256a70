"""Both kinds of stores with the same methods, so that the same tests run on both."""

from raftnow.firmware.storage.ringstore import RingStore
from raftnow.tools.sim.memory_flash import ERASED, SECTOR, MemoryFlash
from raftnow.tools.sim.memory_store import MemoryStore
from raftnow.tools.sim.rng import Rng

_ring = bytearray(8 * SECTOR)


class RingBackend:
    """A journal's store on raw flash. `flash` is the chip."""

    name = "ring"

    def __init__(self):
        # All tests share one image: MicroPython's heap seldom has space for another one.
        self.flash = MemoryFlash(8, Rng(1), _ring)
        for at in range(0, len(_ring), SECTOR):
            _ring[at : at + SECTOR] = ERASED

    def open(self):
        """The node restarts: a new store on the same medium."""
        self.flash.power_on()
        self.store = Watched(RingStore(self.flash), self._locate)
        return self.store

    def _locate(self, store, size):
        return store._newest * SECTOR + store._at - size

    def flip(self, at, bit):
        self.flash.image[at] ^= 1 << bit

    def remove(self, at, end):
        """Remove the record at `at`..`end`."""
        image = self.flash.image
        sector_end = (at // SECTOR + 1) * SECTOR
        image[at:sector_end] = image[end:sector_end] + b"\xff" * (end - at)


class Memory:
    """The store that other tests use."""

    name = "memory"

    def __init__(self):
        self._medium = MemoryStore()

    def open(self):
        self._medium = MemoryStore(self._medium.image)
        self.store = Watched(self._medium, lambda store, size: len(store.image) - size)
        self.store.is_late = True  # a record is written only by `sync`
        return self.store

    def flip(self, at, bit):
        self._medium.image[at] ^= 1 << bit

    def remove(self, at, end):
        image = self._medium.image
        self._medium.image = image[:at] + image[end:]


BACKENDS = (RingBackend, Memory)


class Watched:
    """A store that notes where the first records are: `records`, each (begin, end)."""

    def __init__(self, store, locate):
        self._store = store
        self._locate = locate
        self.is_late = False
        self.records = []

    def __getattr__(self, name):
        return getattr(self._store, name)

    def append(self, record, sequence):
        self._store.append(record, sequence)
        at = self._locate(self._store, len(record))
        if self.is_late:
            at += len(self._store._pending)
        if len(self.records) < 100:
            self.records.append((at, at + len(record)))

    def begin(self):
        self.records = []
        self._store.begin()

    def finish(self):
        self._store.finish()
