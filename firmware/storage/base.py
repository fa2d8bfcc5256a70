"""The base of all journal storage backends: their errors and their flash wear counters.

A storage backend persists records in order, and knows which states a power cut can leave on its
medium. The journal defines what the records mean. Nodes use
`firmware.storage.ring_storage.RingStorage`, whose methods document the interface.
"""

from raftnow.raft.message import const

# In bytes, with header and checksum. Time goes by the record, and eight of these fill a sector.
RECORD_MAX = const(508)
_ENDURANCE = const(100_000)  # erase cycles of a NOR flash sector, according to data sheets
_YEAR_S = const(31_536_000)
_ERASES_MIN = const(8)  # fewer erases are too few to estimate a rate


class JournalDamaged(Exception):
    """The storage is corrupt in a way that no power cut explains. The message says where."""


def is_marked(byte):
    """Return True if most bits of a mark byte are programmed (from 0xFF to 0).

    A single bit flip in either direction neither sets nor clears a mark.
    """
    ones = 0
    while byte:
        byte &= byte - 1
        ones += 1
    return ones < 4


class JournalStorage:
    """The base class of storage backends.

    A backend that fails raises OSError. The node must then stop, because what it was about to
    acknowledge is not durable.

    Attributes:
        writes: Records written since boot.
        written: Their total size in bytes.
        erases: Sector erases since boot.
        forced: Erases that a write had to wait for.
        saves, save_ms, save_ms_max: The number, total duration and longest duration of synchronous
            writes since boot.
        sectors: The total number of sectors.
        ready: Sectors that are erased in advance.
        dirty: Sectors awaiting a background erase.
        bad: Sectors that cannot be erased or read. They are retried after the next boot.
    """

    def __init__(self):
        self.writes = 0
        self.written = 0
        self.erases = 0
        self.sectors = 0
        self.dirty = 0
        self.ready = 0
        self.forced = 0
        self.bad = 0
        self.saves = 0
        self.save_ms = 0
        self.save_ms_max = 0

    def append(self, record, sequence):
        """Append `record` with number `sequence`. It is durable when `sync` returns."""
        self.writes += 1
        self.written += len(record)

    def note_save(self, ms):
        """Count a synchronous write that took `ms`."""
        self.saves += 1
        self.save_ms += ms
        self.save_ms_max = max(self.save_ms_max, ms)

    def lifetime_erases(self):
        """Return the total erase count of all sectors since they were new, as far as known."""
        return self.erases

    def erases_incurred(self):
        """Return the erases that the writes since boot have caused, including pending ones."""
        return self.erases

    def years(self, uptime_s):
        """Estimate the flash lifetime in years from the wear in the last `uptime_s` seconds.

        Returns None if it is unknown or over 1000 years.
        """
        erases = self.erases_incurred()
        if erases < _ERASES_MIN or not uptime_s:
            return None
        years = _ENDURANCE * self.sectors * uptime_s // erases // _YEAR_S
        return years if years <= 1000 else None
