"""The interfaces that the core depends on, and type aliases for its tuples.

This module exists for readers and type checkers, and is not part of the firmware. The protocols are
structural: implementations do not inherit from them.

The core calls the `StateMachine` and the `Spool` directly, but never `Storage` or `Radio`. The
firmware's driver calls those. Raft's guarantees depend on the contracts below.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Protocol

from raftnow.raft.log import Log
from raftnow.raft.snapshot import Snapshot

Entry = tuple[int, int, bytes]
"""A log entry: (term, kind, data)."""

Member = tuple[int, int, int, int]
"""A member of a configuration: (id, incarnation, role, chip)."""

Requester = tuple[int, int, int, int]
"""The sender of a request, and which request it is: (id, incarnation, epoch, request number)."""

Answer = Callable[[int, int, int, int], object]
"""Receives the result of a command: (result code, log index, term, `StateMachine.output`).

Index and term identify the log entry, and are 0 if they are unknown.
"""

Fields = Sequence[tuple[str, str, str]]
"""The fields of a frame, in wire order: (name, format, description)."""

Buffer = bytes | bytearray | memoryview
Key = int | str
Value = int | float | bool | str | bytes


class SimpleStateMachine(Protocol):
    """The replicated state machine (§2) of a `RawNode`.

    It must be deterministic: the same commands in the same order give the same outputs and the same
    state on every node. So it must not depend on clocks, random numbers, files or dict order.
    """

    def apply(self, command: bytes, /) -> int | None:
        """Apply a committed command, and return its output: a signed 32-bit integer, or None for 0.

        It must not raise for any input: every node would crash at this entry, after every restart.
        """
        ...

    def snapshot(self) -> bytes:
        """Serialize the whole state into at most 60,000 bytes, without changing it (§7)."""
        ...

    def restore(self, data: bytes, /) -> None:
        """Replace the whole state with a result of `snapshot`, perhaps from another node."""
        ...


class StateMachine(Protocol):
    """The core's form of a `SimpleStateMachine`, such as the key-value store in `firmware.store`.

    The same rules apply. It can also reject commands, and never needs a copy of its state.
    """

    output: int
    """What the last command that was COMMITTED returns to its client: a signed 32-bit integer.

    The client's session keeps it, so a retried command gets the same output (thesis 6.3).
    """

    def apply(self, command: bytes, /) -> int:
        """Apply a committed command. After a restart, those since the last snapshot are replayed.

        Args:
            command: At most `raft.wire.ENTRY_MAX` bytes.

        Returns:
            `COMMITTED`, or a code from `REJECTED` to 255 if the command changed nothing.
        """
        ...

    def snapshot_view(self) -> Buffer:
        """Serialize the whole state, without changing it (§7).

        Returns:
            The same bytes for the same state. They need not be a copy: the core reads them only
            until the state changes. Together with the configuration and the sessions, a snapshot
            has at most 65,535 bytes.
        """
        ...

    def restore(self, parts: Iterable[Buffer], /) -> None:
        """Replace the whole state.

        Args:
            parts: A result of `snapshot_view`, perhaps from another node, and split anywhere. They
                can be iterated several times, so they need not all be in memory at once. Keep no
                reference to them.

        Raises:
            ValueError: The data is not such a result. The state must then be unchanged.
        """
        ...


class Readable(Protocol):
    """Snapshot data of `size` bytes: a `Snapshot`, or a `Spool`."""

    size: int

    def read(self, offset: int, size: int, /) -> Buffer:
        """Return a copy of `size` bytes from `offset` on, or of fewer at the end of the data."""
        ...


class Spool(Readable, Protocol):
    """Temporary storage for one snapshot in transit, such as `firmware.storage.ring_storage.Spool`.

    It need not survive a restart, and safety does not depend on it, because a snapshot has a
    checksum. If its space is needed between two calls, it may discard its data: `size` is then 0.
    """

    def reset(self, size: int, /) -> None:
        """Discard the data, and reserve `size` bytes (up to 65,535), or none if it lacks them."""
        ...

    def write(self, offset: int, data: Buffer, /) -> None:
        """Store `data` at `offset`, as far as space is reserved. Each byte is written only once."""
        ...


class Sealer(Protocol):
    """What protects the frames of a `raft.wire.Codec`, such as a `SecretRing`."""

    secret_number: int
    """The number of the secret that seals outgoing frames."""

    def has(self, secret_number: int, /) -> bool:
        """Return True if frames with this secret number can be opened."""
        ...

    def seal(self, buf: bytearray | memoryview, end: int, /) -> None:
        """Encrypt the whole blocks `buf[:end]` in place, and write their 8-byte tag after them."""
        ...

    def open(self, frame: Buffer, end: int, secret_number: int, /) -> memoryview | None:
        """Return the plaintext of `frame[:end]`, or None if the tag after it is wrong."""
        ...


class PersistentState(Protocol):
    """The persistent state of Figure 2, as passed to `Raft.restore`."""

    term: int
    vote: int
    """The identity that received the vote in `term`, or `NOBODY`."""
    snapshot: Snapshot | None
    entries: list[Entry]
    """The entries after `snapshot`, or from index 1 if there is none."""
    applied_index: int
    """An index that was applied. `Raft.commit` restores the state up to there without a quorum."""


class Storage(Protocol):
    """Stable storage for term, vote, snapshot and log, such as `firmware.storage.journal.Journal`.

    Writes may be buffered until `sync`. After a power cut, storage holds everything that was
    synced, followed by a prefix of the later writes, each either complete or absent. If a method
    raises, the node must restart without sending anything.
    """

    def recover(self) -> PersistentState:
        """Load the stored state. Called once, before any write.

        It must raise if synced data may have been lost: a node that has forgotten a vote or an ack
        must not participate under its old identity.

        Returns:
            The stored state; term 0 and no entries if the storage is new.
        """
        ...

    def hard_state(self, term: int, vote: int, /) -> None:
        """Write the term and the vote, atomically (Figure 2).

        Args:
            term: The current term.
            vote: The identity that received the vote in this term, or `NOBODY`.
        """
        ...

    def entry(self, index: int, entry: Entry, applied_index: int, /) -> None:
        """Write one entry, and delete all that were stored at `index` and after it (§5.3).

        Args:
            index: After the snapshot's index, and at most one more than the last stored index.
            entry: The entry.
            applied_index: As for `applied`, and below `index`.
        """
        ...

    def applied(self, index: int, /) -> None:
        """Write that the stored entries up to `index` are applied. Safety does not need this."""
        ...

    def snapshot(self, snapshot: Snapshot, /) -> None:
        """Write a snapshot, which replaces the entries up to its index.

        Later entries stay only if the stored entry at that index has the snapshot's term (Figure
        13, steps 6 and 7).

        Args:
            snapshot: Newer than the stored one.
        """
        ...

    def sync(self) -> None:
        """Block until all earlier writes are durable. Then `Raft.saved` may be called."""
        ...

    def needs_compaction(self) -> bool:
        """Return True if space must be reclaimed, so the driver must call `rewrite`."""
        ...

    def rewrite(
        self, term: int, vote: int, snapshot: Snapshot, log: Log, applied_index: int, /
    ) -> None:
        """Replace everything, atomically, and return only when that is durable.

        Args:
            term: The current term.
            vote: As for `hard_state`.
            snapshot: The newest snapshot; index 0 means that there is none.
            log: Its entries after the snapshot are stored.
            applied_index: As for `applied`.
        """
        ...


class Radio(Protocol):
    """A broadcast medium, such as `firmware.board.espnow.EspNowRadio`.

    It may lose, duplicate, delay, reorder and corrupt frames, and deliver frames from unknown
    senders. Each frame should reach all nodes in range, regardless of its destination, because
    followers overhear acks.
    """

    frame: bytearray
    """The buffer that holds the last received frame. Valid until the next `receive`."""

    def receive(self) -> int:
        """Move the next waiting frame into `frame`. It must neither block nor raise.

        Returns:
            The length of the frame in bytes, or 0 if none is waiting.
        """
        ...

    def send(self, frame: memoryview | bytearray, /) -> object:
        """Broadcast a frame, or drop it if sending would block. The core retransmits.

        Args:
            frame: At most `raft.wire.FRAME_MAX` bytes. The caller reuses the buffer afterwards.

        Returns:
            Anything. The driver does not depend on whether the frame was sent.
        """
        ...

    def sleep_us(self, us: int, /) -> None:
        """Wait for `us` microseconds, a few ms at most, so that a frame is sent in its slot."""
        ...
