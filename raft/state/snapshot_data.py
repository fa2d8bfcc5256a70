"""Snapshots (§7): their format, and the two ends of a transfer.

    snapshot data   configuration length u16, sessions length u16, configuration, sessions,
                    state machine snapshot

The configuration and the sessions are those at the snapshot's index. Without the sessions, a
duplicate command would be applied twice (redisraft #568). With a later configuration, a node could
count members that are not in its log (etcd #11510).

A node keeps no snapshot data in memory. Whenever the journal or a follower needs a snapshot, the
node packs its current state. During a transfer, both ends keep the data in their spool, which is
temporary storage.
"""

import struct
from binascii import crc32

from raftnow.raft.wire.configuration import decode
from raftnow.raft.wire.framing import SNAPSHOT_DATA_MAX
from raftnow.raft.wire.message import NOBODY, const

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from raftnow.raft.interfaces import Buffer, Readable, Spool
    from raftnow.raft.state.sessions import Sessions
    from raftnow.raft.wire.configuration import Configuration
    from raftnow.raft.wire.message import Message

# Snapshot data is read in parts of this size, because a crowded heap may have no larger block.
_PART_BYTES = const(256)
# Snapshot data begins with two lengths, which together take this many bytes.
_HEAD_SIZE = const(4)
_DIGEST_MASK = const(0x3FFFFFFF)
# A leader pauses proposals so that followers can catch up, but at most a quarter of the time.
_PAUSE_SPACING = const(4)


class Snapshot:
    """The replicated state as of one log index.

    Attributes:
        index: The last log index that the snapshot covers. 0 means that there is no snapshot yet.
        term: The term of that entry.
        parts: The snapshot data, split into buffers of any size. A board's heap may have no free
            block as large as a whole snapshot. In `Raft.snapshot`, `parts` is empty.
        size: The total length of `parts`, in bytes.
        configuration: The configuration at `index`, or None if it is only in the data.
    """

    def __init__(
        self,
        index: int,
        term: int,
        parts: Sequence[Buffer] = (),
        configuration: Configuration | None = None,
    ) -> None:
        self.index = index
        self.term = term
        self.parts = parts
        self.size = sum(map(len, parts))
        self.configuration = configuration

    def read(self, offset: int, size: int) -> bytearray:
        """Return a copy of up to `size` bytes at `offset`. It is shorter only if the data ends."""
        data = bytearray(max(0, min(size, self.size - offset)))
        self.read_into(offset, memoryview(data))
        return data

    def read_into(self, offset: int, buffer: memoryview) -> int:
        """Copy the data from `offset` on into `buffer`, and return the number of bytes."""
        at = 0
        for part in self.parts:
            size = min(len(part) - offset, len(buffer) - at)
            if size > 0:
                buffer[at : at + size] = memoryview(part)[offset : offset + size]
                at += size
            offset = max(0, offset - len(part))  # Make the offset relative to the next part.
        return at


class _Parts:
    """The `size` bytes of `source` from offset `begin` on. Each iteration reads them anew."""

    def __init__(self, source: Readable, begin: int, size: int) -> None:
        self._source = source
        self._begin = begin
        self.size = size

    def read(self, offset: int, size: int) -> Buffer:
        return self._source.read(self._begin + offset, min(size, self.size - offset))

    def __iter__(self) -> Iterator[Buffer]:
        for offset in range(0, self.size, _PART_BYTES):
            yield self.read(offset, _PART_BYTES)


def pack(taken: Snapshot, sessions: Sessions) -> Snapshot:
    """Return `taken` with its data, which is valid until `sessions` applies another entry."""
    assert taken.configuration is not None
    members = taken.configuration.encode()
    table = sessions.snapshot_parts()
    head = struct.pack("<HH", len(members), sum(map(len, table))) + members
    state = sessions.state_machine.snapshot_view()
    return Snapshot(taken.index, taken.term, [head] + table + [state])


def unpack(sessions: Sessions, index: int, term: int, data: Readable) -> Snapshot:
    """Restore the state machine and the sessions, and return the snapshot without its `data`.

    Raises:
        ValueError: The snapshot data is malformed. Nothing is changed.
    """
    if data.size < _HEAD_SIZE:
        raise ValueError("the snapshot is too short")
    members_size, sessions_size = struct.unpack("<HH", data.read(0, _HEAD_SIZE))
    state_at = _HEAD_SIZE + members_size + sessions_size
    if state_at > data.size:
        raise ValueError("the snapshot is too short")

    configuration = decode(bytes(data.read(_HEAD_SIZE, members_size)))
    table = _Parts(data, _HEAD_SIZE + members_size, sessions_size)
    sessions.restore(table, _Parts(data, state_at, data.size - state_at))
    return Snapshot(index, term, (), configuration)


def snapshot_digest(parts: Iterable[Buffer]) -> int:
    """Return the 30-bit checksum that guards against restoring corrupt snapshot data."""
    crc = 0
    for part in parts:
        crc = crc32(part, crc)
    return crc & _DIGEST_MASK


class Compaction:
    """When the log was last compacted, and the leader's pause.

    Under heavy load, the log reaches its limit before a follower has received a snapshot and the
    entries after it. To discard them would make that follower start over, for ever. So the leader
    pauses instead: it accepts no proposals until the follower has caught up.

    Attributes:
        at_ms: When the newest snapshot was taken.
        paused_ms: When the pause began, or None if there is none.
        next_pause_ms: The earliest time for another pause.
    """

    def __init__(self) -> None:
        self.at_ms = 0
        self.next_pause_ms = 0
        self.paused_ms: int | None = None

    def end_pause(self, now_ms: int) -> None:
        """End the pause, if there is one. The longer it was, the later the next may begin."""
        if self.paused_ms is not None:
            # `paused_ms` is when this pause began. From then, wait a multiple of its duration.
            self.next_pause_ms = self.paused_ms + _PAUSE_SPACING * (now_ms - self.paused_ms)
            self.paused_ms = None


class Outgoing:
    """The snapshot that the leader sends, which is in `spool`.

    Invariant: `index` is 0, or `log.base_index <= index`, so the log continues the snapshot.

    Attributes:
        index: The snapshot's last index, or 0 if there is none.
        receiver: The identity of the follower whose acks request the next chunks, or NOBODY.
        waiting: The number of chunks of the burst that have yet to be sent.
    """

    def __init__(self, spool: Spool) -> None:
        self._spool = spool
        self.index = 0
        self.waiting = 0
        self.receiver = NOBODY
        self._term = 0
        self._digest = 0
        # The offset of the chunk that the receiver lacks.
        self._offset = 0
        # When we chose the receiver, or when it last asked for a new chunk.
        self._progress_ms = 0

    def clear(self) -> None:
        """Discard the snapshot."""
        # An index of 0 means that we have no snapshot. The spool may then be in use by `Incoming`.
        if self.index:
            self._spool.reset(0)
        self.index = 0
        self.waiting = 0
        self.receiver = NOBODY

    def is_empty(self) -> bool:
        """Return True if there is no snapshot to send. The spool may have discarded it."""
        return not self.index or not self._spool.size

    def begin(self, packed: Snapshot) -> None:
        """Write a new snapshot to the spool."""
        self.index = packed.index
        self._term = packed.term
        self.receiver = NOBODY
        self._digest = snapshot_digest(packed.parts)
        self._spool.reset(packed.size)
        offset = 0
        for part in packed.parts:
            self._spool.write(offset, part)
            offset += len(part)

    def offer(self, peer: int, now_ms: int, patience_ms: int) -> None:
        """Make the follower `peer` the snapshot's receiver, and schedule one chunk for it.

        The follower's reply will say which chunk it needs next. If it is the receiver already, the
        last burst or its reply was lost, and this chunk resumes the transfer. Another receiver is
        replaced only if it has made no progress for `patience_ms`.
        """
        if peer != self.receiver:
            if self.receiver and now_ms - self._progress_ms < patience_ms:
                return
            self.receiver = peer
            self._offset = 0
            self.waiting = 0
            self._progress_ms = now_ms

        # Have `Raft.send_chunks` send one chunk, unless a burst is already waiting.
        self.waiting = max(1, self.waiting)

    def note_ack(self, offset: int, burst: int, now_ms: int) -> bool:
        """Handle the receiver's request for the chunk at `offset`: schedule up to `burst` chunks.

        Return True if the receiver has the entire snapshot.
        """
        size = self._spool.size
        if not size:
            return False  # The spool has discarded the snapshot.
        if offset == self._offset and size > SNAPSHOT_DATA_MAX:
            # The ack asks for the burst that we have just sent, so it is a duplicate. The exception
            # is a snapshot of one chunk. There, a request for offset 0 means "start over".
            return False
        if offset >= size:
            self.receiver = NOBODY
            self.waiting = 0
            return True
        if offset == 0:
            # The receiver starts over (logcabin #174). Our spool may be corrupt, so discard it.
            self.clear()
            return False

        # Schedule the next burst of chunks, which begins at `offset`.
        self._offset = offset
        self._progress_ms = now_ms
        chunks_left = 1 + (size - offset - 1) // SNAPSHOT_DATA_MAX  # rounded up
        self.waiting = min(burst, chunks_left)
        return False

    def fill(self, message: Message) -> None:
        """Set the fields of an InstallSnapshot to chunk number `waiting` of the burst."""
        message.last_index = self.index
        message.last_term = self._term
        message.total = self._spool.size
        message.digest = self._digest
        message.offset = self._offset + self.waiting * SNAPSHOT_DATA_MAX
        message.data = bytes(self._spool.read(message.offset, SNAPSHOT_DATA_MAX))


class Incoming:
    """The snapshot that a follower receives into `spool`, in any order.

    Attributes:
        index: The snapshot's last index, or 0 if there is none.
        leader_term: The term in which the transfer started.
    """

    def __init__(self, spool: Spool) -> None:
        self._spool = spool
        self.index = 0
        self.leader_term = 0
        # Every chunk repeats the snapshot's descriptor, which is (index, term, size, digest).
        self._descriptor = None
        # One byte for each chunk: 1 if the chunk is in the spool.
        self._stored = bytearray()

    def clear(self) -> None:
        """Discard the chunks received so far."""
        # An index of 0 means that there are none. The spool may then be in use by `Outgoing`.
        if self.index:
            self._spool.reset(0)
            self.index = 0
            self._descriptor = None
            self._stored = bytearray()

    def add_chunk(self, message: Message) -> int:
        """Store a chunk, and start over if it belongs to a different snapshot.

        Returns:
            The offset of the first missing chunk, or `message.total` if none is missing.
        """
        descriptor = message.last_index, message.last_term, message.total, message.digest
        if descriptor != self._descriptor or not self._spool.size:
            # Start over: this is another snapshot, or the spool has discarded its data.
            self._descriptor = descriptor
            self.index = message.last_index
            self.leader_term = message.term
            # One byte per chunk, which becomes 1 when that chunk arrives.
            self._stored = bytearray((message.total + SNAPSHOT_DATA_MAX - 1) // SNAPSHOT_DATA_MAX)
            self._spool.reset(message.total)

        chunk_number, misalignment = divmod(message.offset, SNAPSHOT_DATA_MAX)
        size = min(SNAPSHOT_DATA_MAX, self._spool.size - message.offset)
        # Store the chunk only if it is aligned, has the expected size, and is new.
        if not misalignment and 0 < size == len(message.data) and not self._stored[chunk_number]:
            self._spool.write(message.offset, message.data)
            self._stored[chunk_number] = 1

        missing = self._stored.find(b"\0")
        return message.total if missing < 0 else missing * SNAPSHOT_DATA_MAX

    def is_intact(self, digest: int) -> bool:
        """Return True if the complete snapshot has the checksum `digest`."""
        return snapshot_digest(_Parts(self._spool, 0, self._spool.size)) == digest
