"""The journal: a write-ahead log of all the state that a node must retain across a power cut.

A node acknowledges a write only after its record is in flash, so a power cut during a write loses
only a record that nothing relies on yet. Records are appended in this format:

    | mark u8 | check u8 | type u8 | length u16 | sequence u32 | payload | CRC-32 u32 |

`check` protects the length, and the CRC protects everything but the mark. The mark (0) is
programmed last, and before anything depends on the record. Recovery distinguishes four cases:

    CRC good, mark set    a valid record
    CRC good, no mark     a complete record that was never acknowledged: it is kept and marked
    CRC bad,  no mark     a record torn by a power cut: it is dropped
    CRC bad,  mark set    damage: an acknowledged record is lost, so the node must not vote

A torn record that is not the last one is also damage, and so is a gap in the sequence numbers.
docs/design/internals.md has a diagram.
"""

from binascii import crc32
from struct import pack_into, unpack_from

from raftnow.firmware.storage.base import RECORD_MAX, JournalDamaged
from raftnow.raft.message import COUNTER_LIMIT, METADATA, NOBODY, const
from raftnow.raft.snapshot import Snapshot

_HEAD = const(9)
_FOOT = const(4)
_MARK = const(0)
_PAYLOAD_MAX = RECORD_MAX - _HEAD - _FOOT

_HARD_STATE = const(1)  # term u32, vote u32: one record, so that they change atomically
_EPOCH = const(3)  # epoch u32, and the settings that outlast it: bytes_max u16, lease_grant_ms u16
SNAPSHOT = const(4)  # index u32, term u32, total u16, offset u16, chunk; valid once complete
_IDENTITY = const(5)  # id u8, incarnation u16, chip u32 of the journal's owner
# The cluster's generation u16 (firmware.membership.recovery). It is 1 if there is no such record.
_GENERATION = const(6)
# Index u32, term u32, kind u8, applied index u32, then length u8 and data for each entry. They
# replace all entries from that index on.
_ENTRIES = const(7)
_APPLIED = const(8)  # applied index u32, if no record of entries has carried it
_ENTRIES_HEAD = const(13)
_CHUNK = _PAYLOAD_MAX - 12

# The minimum and maximum payload size of each record type, in bytes.
SIZES = {
    _HARD_STATE: (8, 8),
    _ENTRIES: (_ENTRIES_HEAD + 1, _PAYLOAD_MAX),
    _APPLIED: (4, 4),
    _EPOCH: (8, 8),
    SNAPSHOT: (12, 12 + _CHUNK),
    _IDENTITY: (7, 7),
    _GENERATION: (2, 2),
}


class Journal:
    """A node's journal. Records are durable once `sync` returns.

    Attributes:
        storage: The firmware.storage.base.JournalStorage that holds the records.
        generation: The cluster's generation, as read by `recover`. It is written along with the
            next identity record.
        bytes_max: The capacity of the store to which the entries are applied.
        lease_grant_ms: The longest lease grant that the node has ever been able to give. Both are
            read by `recover`, are 0 if unknown, and are written along with the next epoch.
        keep_alive: None, or a function that is called before each record, so that a leader can
            send heartbeats during a long write. It must not use the journal.
    """

    def __init__(self, storage):
        self.storage = storage
        self.generation = 1
        self.bytes_max = self.lease_grant_ms = 0
        self.keep_alive = None
        self._sequence = 0
        self._identity = None
        self._epoch = 0
        self._buf = bytearray(RECORD_MAX)
        self._view = memoryview(self._buf)
        # `_buf` may hold an open record of entries that ends at `_end` (0 if there is none). The
        # other three fields describe the entry that can be added to it.
        self._end = 0
        self._next = self._term = self._kind = 0

    def recover(self):
        """Read the entire journal. Call this once, before any other method.

        Returns:
            Its contents, as a Recovered.

        Raises:
            JournalDamaged: The journal is corrupt in a way that no power cut explains.
        """
        recovery = Recovery(self.storage)
        try:
            recovered = recovery.run()
        finally:
            # Keep the generation even if the journal is damaged.
            self.generation = recovery.generation
        self._sequence = recovery.sequence
        self._identity, self._epoch = recovered.identity, recovered.epoch
        self.bytes_max, self.lease_grant_ms = recovery.settings
        return recovered

    def hard_state(self, term, vote):
        """Write the current term and vote."""
        self._close()
        pack_into("<II", self._buf, _HEAD, _counter(term), vote)
        self._append(_HARD_STATE, 8)

    def identity(self, member, incarnation, chip):
        """Write the identity of the node that owns the journal."""
        self._close()
        self._identity = (member, incarnation, chip)
        pack_into("<BHI", self._buf, _HEAD, member, incarnation, chip)
        self._append(_IDENTITY, 7)
        if self.generation > 1:
            pack_into("<H", self._buf, _HEAD, self.generation)
            self._append(_GENERATION, 2)

    def epoch(self, epoch):
        """Write the epoch."""
        self._close()
        self._epoch = epoch
        pack_into("<IHH", self._buf, _HEAD, _counter(epoch), self.bytes_max, self.lease_grant_ms)
        self._append(_EPOCH, 8)

    def applied(self, index: int) -> None:
        """Write that the entries up to `index`, which are already in the journal, are applied."""
        self._close()
        pack_into("<I", self._buf, _HEAD, index)
        self._append(_APPLIED, 4)

    def entry(self, index, entry, applied_index=0):
        """Write `entry`, a (term, kind, data), at `index`, replacing all entries from there on.

        Consecutive entries share a record if they fit. The record also carries `applied_index`,
        which must be below `index`, and so saves a call of `applied`.
        """
        term, kind, data = entry
        size = 1 + len(data)
        follows = index == self._next and term == self._term and kind == self._kind
        if not follows or self._end + size > _HEAD + _PAYLOAD_MAX:
            self._close()
        if not self._end:
            pack_into(
                "<IIBI", self._buf, _HEAD, _counter(index), _counter(term), kind, applied_index
            )
            self._end = _HEAD + _ENTRIES_HEAD
            self._term, self._kind = term, kind
        end = self._end
        self._buf[end] = len(data)
        self._buf[end + 1 : end + size] = data
        self._end += size
        self._next = index + 1

    def _close(self):
        """Append the open record of entries, if there is one."""
        end = self._end
        if end:
            self._end = 0
            self._append(_ENTRIES, end - _HEAD)

    def reset(self, member, incarnation, chip):
        """Durably replace the journal with an empty one that has a new identity."""
        self.storage.discard()
        self._begin()
        self.identity(member, incarnation, chip)
        self.epoch(1)
        self.storage.finish()

    def snapshot(self, snapshot):
        """Write `snapshot`, which replaces the entries up to its index.

        Later entries are retained only if the log has a matching entry at that index (§7).
        """
        for number, chunk in enumerate(snapshot.chunks(_CHUNK)):
            self._chunk(snapshot, number * _CHUNK, chunk)

    def needs_compaction(self):
        """Return True if it is time to `rewrite` the journal, with or without a new snapshot."""
        return self._identity is not None and self.storage.needs_compaction()

    def rewrite(self, term, vote, snapshot, log, applied_index=0):
        """Compact the journal atomically and durably. A power cut leaves the old or the new one.

        Args:
            term: The current term.
            vote: The vote in that term.
            snapshot: The latest snapshot, which is omitted if its index is 0.
            log: The log, whose entries after the snapshot are written.
            applied_index: The last applied index.
        """
        self._begin()
        self.identity(*self._identity)
        self.epoch(self._epoch)
        self.hard_state(term, vote)
        if snapshot.index:
            self.snapshot(snapshot)
        for index in range(snapshot.index + 1, log.last_index + 1):
            self.entry(index, log.entry(index))
        if applied_index > snapshot.index:
            self.applied(applied_index)
        self._close()
        self.storage.finish()

    def _begin(self):
        self.storage.begin()
        self._sequence = self._end = 0

    def _chunk(self, snapshot, offset, chunk):
        self._close()
        pack_into(
            "<IIHH",
            self._buf,
            _HEAD,
            _counter(snapshot.index),
            _counter(snapshot.term),
            snapshot.size,
            offset,
        )
        self._buf[_HEAD + 12 : _HEAD + 12 + len(chunk)] = chunk
        self._append(SNAPSHOT, 12 + len(chunk))

    def _append(self, kind, length):
        if self.keep_alive is not None:
            self.keep_alive()
        buf = self._buf
        self._sequence += 1
        pack_into("<BBBHI", buf, 0, _MARK, _head_check(length, kind), kind, length, self._sequence)
        end = _HEAD + length
        pack_into("<I", buf, end, crc32(self._view[1:end]))
        self.storage.append(self._view[: end + _FOOT], self._sequence)

    def sync(self):
        """Block until everything written so far is durable."""
        self._close()
        self.storage.sync()


def _head_check(length, kind):
    return (length ^ length >> 8 ^ kind ^ 0xA5) & 0xFF


def _counter(value):
    if not 0 <= value < COUNTER_LIMIT:
        raise ValueError("%d does not fit into the journal: numbers end at 2**30" % value)
    return value


class Recovered:
    """The contents of a journal.

    Attributes:
        identity: The owner's (id, incarnation, chip), or None if there is no owner.
        term, vote, epoch: The last values written.
        snapshot: The latest complete snapshot, or None.
        entries: The log entries after the snapshot, each (term, kind, data).
        applied_index: The entries up to this index were applied, so they are committed.
    """

    def __init__(self):
        self.identity: tuple | None = None
        self.term = 0
        self.vote = NOBODY
        self.epoch = 0
        self.snapshot: Snapshot | None = None
        self.entries = []
        self.applied_index = 0

    def holds_a_log(self):
        return self.snapshot is not None or len(self.entries) > 0


class Recovery:
    """A replay of the journal in `storage`, a `firmware.storage.base.JournalStorage`.

    Attributes:
        generation: The cluster's generation, according to the records read so far.
        settings: Likewise, (bytes_max, lease_grant_ms).
        sequence: The sequence number of the last record read.
    """

    def __init__(self, storage):
        self.storage = storage
        self.generation = 1
        self.settings = 0, 0
        self.sequence = 0
        # Data of a snapshot that is still incomplete.
        self._partial_snapshot: bytearray | None = None
        self._partial_index = 0
        self._partial_size = 0  # how much of it was read

    def run(self):
        """Replay all records and return a Recovered. Raises JournalDamaged."""
        recovered = Recovered()
        storage = self.storage
        storage.find()
        while True:
            torn_at = self._read_part(recovered)
            before = storage.next_part()
            if before is None:
                break
            if before != self.sequence:
                raise JournalDamaged("records are missing before %s" % storage.location(0))
        if torn_at is not None:
            storage.cut(torn_at)
        return recovered

    def _read_part(self, recovered):
        """Replay the current part. Return the offset of a torn record, or None."""
        at = 0
        while True:
            head = self.storage.read(_HEAD)
            if not head:
                return None
            size = self._read_record(head, recovered, at)
            if not size:
                return at
            at += size

    def _read_record(self, head, recovered, at):
        """Replay the record at offset `at` with header `head`. Return its size, or 0 if torn."""
        storage = self.storage
        is_short = len(head) < _HEAD
        rest = b""
        if not is_short:
            mark, check, kind, length, sequence = unpack_from("<BBBHI", head)
            if check == _head_check(length, kind) and length <= _PAYLOAD_MAX:
                rest = storage.read(length + _FOOT)
                is_short = len(rest) < length + _FOOT
        if not rest or is_short or _crc(head, rest, length) != unpack_from("<I", rest, length)[0]:
            if storage.is_torn(at, is_short):
                return 0
            raise JournalDamaged("the record at %s is damaged" % storage.location(at))
        if sequence != self.sequence + 1:
            raise JournalDamaged("records are missing before %s" % storage.location(at))
        self.sequence = sequence
        self._restore(kind, rest[:length], recovered, at)
        if mark != _MARK:
            storage.mark(at)
        return _HEAD + length + _FOOT

    def _restore(self, kind, payload, recovered, at):  # noqa: C901
        if kind not in SIZES:
            raise JournalDamaged("unknown record type %d at %s" % (kind, self.storage.location(at)))
        least, most = SIZES[kind]
        if not least <= len(payload) <= most:
            raise JournalDamaged(
                "the record at %s has %d bytes, type %d has %d to %d"
                % (self.storage.location(at), len(payload), kind, least, most)
            )
        if kind == _HARD_STATE:
            recovered.term, recovered.vote = self._numbers("<II", payload, at)
        elif kind == _EPOCH:
            recovered.epoch = self._numbers("<I", payload, at)[0]
            self.settings = unpack_from("<HH", payload, 4)
        elif kind == _IDENTITY:
            recovered.identity = self._numbers("<BHI", payload, at)
        elif kind == _GENERATION:
            self.generation = self._numbers("<H", payload, at)[0]
        elif kind == _APPLIED:
            self._note_applied(self._numbers("<I", payload, at)[0], recovered, at)
        elif kind == _ENTRIES:
            index, term, entry_kind, applied_index = self._numbers("<IIBI", payload, at)
            position = index - (0 if recovered.snapshot is None else recovered.snapshot.index)
            if not 1 <= position <= len(recovered.entries) + 1:
                raise JournalDamaged(
                    "entry %d at %s leaves a gap in the log" % (index, self.storage.location(at))
                )
            if entry_kind > METADATA:
                raise JournalDamaged(
                    "the entry at %s is of unknown kind %d"
                    % (self.storage.location(at), entry_kind)
                )
            while len(recovered.entries) >= position:
                recovered.entries.pop()
            start = _ENTRIES_HEAD
            while start < len(payload):
                end = start + 1 + payload[start]
                if end > len(payload):
                    raise JournalDamaged("an entry at %s is too long" % self.storage.location(at))
                recovered.entries.append((term, entry_kind, payload[start + 1 : end]))
                start = end
            self._note_applied(applied_index, recovered, at)
        elif kind == SNAPSHOT:
            index, term, total, offset = self._numbers("<IIHH", payload, at)
            if index < (1 if recovered.snapshot is None else recovered.snapshot.index):
                raise JournalDamaged(
                    "the snapshot at %s replaces no entries" % self.storage.location(at)
                )
            if offset == 0:
                self._partial_index, self._partial_size = index, 0
                self._partial_snapshot = bytearray(total)  # growing it would fragment the heap
            partial = self._partial_snapshot
            if partial is None or self._partial_index != index or offset != self._partial_size:
                raise JournalDamaged("the snapshot at %s has a gap" % self.storage.location(at))
            self._partial_size += len(payload) - 12
            partial[offset : self._partial_size] = payload[12:]
            if self._partial_size >= total:
                self._partial_snapshot = None
                _install_snapshot(recovered, Snapshot(index, term, [partial]))

    def _note_applied(self, index: int, recovered: Recovered, at: int) -> None:
        recovered.applied_index = max(recovered.applied_index, index)
        base_index = 0 if recovered.snapshot is None else recovered.snapshot.index
        if recovered.applied_index > base_index + len(recovered.entries):
            raise JournalDamaged("an applied entry is missing at %s" % self.storage.location(at))

    def _numbers(self, layout, payload, at):
        """Unpack and range-check the leading integers of the record at offset `at`."""
        numbers = unpack_from(layout, payload)
        if max(numbers) >= COUNTER_LIMIT:
            raise JournalDamaged(
                "a number in the record at %s is beyond 2**30" % self.storage.location(at)
            )
        return numbers


def _install_snapshot(recovered, snapshot):
    """Keep later entries only if the log has the snapshot's last entry (Figure 13, steps 6, 7)."""
    position = snapshot.index - (0 if recovered.snapshot is None else recovered.snapshot.index)
    entries = recovered.entries
    # `position` is 0 if the same snapshot is written again: then all entries stay.
    if position and (position > len(entries) or entries[position - 1][0] != snapshot.term):
        position = len(entries)
    recovered.entries = entries[position:]
    recovered.snapshot = snapshot


def _crc(head, rest, length):
    return crc32(rest[:length], crc32(head[1:]))
