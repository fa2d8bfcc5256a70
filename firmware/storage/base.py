"""What all storage backends for a journal share: their errors, and the counts of a flash's wear.

A storage saves records in order, and knows what a power cut can leave on its medium. What the
records mean is up to the journal. Nodes have a `firmware.storage.ring_storage.RingStorage`: its
methods say what a storage does.
"""

from raftnow.raft.message import const
from raftnow.raft.wire import COMMAND_MAX

RECORD_MAX = COMMAND_MAX + 32 + 13  # bytes: head, payload, checksum
_ENDURANCE = const(100_000)  # erases that a sector of NOR flash survives (data sheets)
_YEAR_S = const(31_536_000)
_ERASES_MIN = const(8)  # fewer say nothing about a rate


class JournalDamaged(Exception):
    """The storage holds something that a power cut cannot explain; the text says what and where."""


def is_marked(byte):
    """True if most bits of a mark are programmed, from 0xFF to 0. A single bit that flips, either
    way, neither sets nor clears a mark."""
    ones = 0
    while byte:
        byte &= byte - 1
        ones += 1
    return ones < 4


class JournalStorage:
    """A storage that fails raises OSError. The member must stop then: what it was about to
    acknowledge is not safe.

    Counted since boot: `writes` (records), `written` (bytes of them), `erases` (of sectors),
    `forced` (erases that a write had to wait for), `saves`, `save_ms`, `save_ms_max`. Sectors:
    `sectors` in all; of them `ready` (erased ahead), `dirty` (to be erased in a quiet moment) and
    `bad` (cannot be erased or read, and are tried again after the next boot).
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
        """Write `record`, whose sequence number is `sequence`; durable when `sync` returns."""
        self.writes += 1
        self.written += len(record)

    def note_save(self, ms):
        """Somebody waited `ms` until something was durable."""
        self.saves += 1
        self.save_ms += ms
        self.save_ms_max = max(self.save_ms_max, ms)

    def lifetime_erases(self):
        """Erases of all sectors since they were new, as far as this storage knows."""
        return self.erases

    def erases_incurred(self):
        """Erases that the writes since boot cost, now or later."""
        return self.erases

    def years(self, uptime_s):
        """How long the flash lasts at the rate of the last `uptime_s` seconds; None: unknown, or
        more than 1000."""
        erases = self.erases_incurred()
        if erases < _ERASES_MIN or not uptime_s:
            return None
        years = _ENDURANCE * self.sectors * uptime_s // erases // _YEAR_S
        return years if years <= 1000 else None
