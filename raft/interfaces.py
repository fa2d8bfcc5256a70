"""What the core needs from its surroundings, and the types of the tuples that it passes around.

This module is for readers and type checkers. Boards never import it, and it is not in their
firmware. An implementation does not inherit from these protocols: it only has their methods.

The core calls the `StateMachine` itself. It never calls `Storage` or `Radio`: its driver does, in
the order that `raft.core` prescribes, and Raft's guarantees depend on the contracts below.
"""

from collections.abc import Sequence
from typing import Protocol

from raftnow.raft.log import Log
from raftnow.raft.snapshot import Snapshot

Entry = tuple[int, int, bytes]
"""A log entry: (term, kind, data)."""

Member = tuple[int, int, int, int]
"""A member of a configuration: (id, incarnation, role, chip)."""

Requester = tuple[int, int, int, int]
"""Who waits for an answer, and to what: (id, incarnation, epoch, request number)."""

Fields = Sequence[tuple[str, str, str]]
"""The fields of a frame, in their order: (name, format, meaning)."""

Buffer = bytes | bytearray | memoryview
Key = int | str
Value = int | str


class StateMachine(Protocol):
    """The replicated state (§2). `raft.kvstore.KeyValueStore` is the one that ships.

    It must be deterministic: the same commands in the same order give the same results, snapshots
    and digests, on every node and with every firmware version. So it uses no clock, random numbers,
    files or dict order.
    """

    def apply(self, command: bytes, /) -> int:
        """Apply a committed command. After a restart, those since the last snapshot come again.

        It must not raise, whatever the bytes are: every node would stop at this entry, after every
        restart.

        Args:
            command: At most `raft.wire.ENTRY_MAX` bytes.

        Returns:
            `COMMITTED`, or a code from `REJECTED` to 255 if the command changed nothing.
        """
        ...

    def snapshot(self) -> bytes:
        """Serialize the whole state, without changing it (§7).

        Returns:
            The same bytes for the same state. Together with the configuration and the sessions,
            a snapshot has at most 65,535 bytes.
        """
        ...

    def restore(self, data: bytes, /) -> None:
        """Replace the whole state.

        Args:
            data: A result of `snapshot`, perhaps from another node.

        Raises:
            ValueError: `data` is not such a result. The state must then be unchanged.
        """
        ...

    def digest(self) -> int:
        """Hash the state, so that observers can detect nodes that have diverged.

        The driver calls this after entries were applied, so it should be fast.

        Returns:
            An integer of 30 bits, the same for the same state.
        """
        ...


class PersistentState(Protocol):
    """The persistent state of Figure 2, as `Raft.restore` takes it."""

    term: int
    vote: int
    """The identity that received the vote in `term`, or `NOBODY`."""
    snapshot: Snapshot | None
    entries: list[Entry]
    """The entries after `snapshot`, or from index 1 if there is none."""


class Storage(Protocol):
    """Stable storage for term, vote, snapshot and log. `firmware.storage.journal.Journal` is one.

    Writes may be buffered until `sync`. After a power cut, storage holds everything that was
    synced, followed by a prefix of the later writes, each either whole or absent. If a method
    raises, the node must restart without sending anything.
    """

    def recover(self) -> PersistentState:
        """Read what was stored. Called once, before any write.

        It must raise if synced data may have been lost: a node that has forgotten a vote or an ack
        must not take part with its old identity.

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

    def entry(self, index: int, entry: Entry, /) -> None:
        """Write one entry, and delete all that were stored at `index` and after it (§5.3).

        Args:
            index: After the snapshot's index, and at most one more than the last stored index.
            entry: The entry.
        """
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
        """Return only when all earlier writes are durable. Then `Raft.saved` may be called."""
        ...

    def needs_compaction(self) -> bool:
        """Tell whether space must be reclaimed.

        Returns:
            True if the next save must be a `rewrite`.
        """
        ...

    def rewrite(self, term: int, vote: int, snapshot: Snapshot, log: Log, /) -> None:
        """Replace everything, atomically, and return only when that is durable.

        Args:
            term: The current term.
            vote: As for `hard_state`.
            snapshot: The newest snapshot; index 0 means that there is none.
            log: Its entries after the snapshot are stored.
        """
        ...


class Radio(Protocol):
    """A broadcast medium. `firmware.radio.espnow.EspNowRadio` is one.

    It may lose, duplicate, delay, reorder and corrupt frames, and deliver those of strangers. Each
    frame should reach all nodes in range, whoever it is addressed to: followers overhear acks.
    """

    frame: bytearray
    """Begins with the frame that was received last. Valid until the next `receive`."""

    def receive(self) -> int:
        """Move the next waiting frame into `frame`. It must neither block nor raise.

        Returns:
            The length of the frame in bytes, or 0 if none is waiting.
        """
        ...

    def send(self, frame: memoryview, /) -> object:
        """Broadcast a frame, or drop it if that would mean waiting: the core retransmits.

        Args:
            frame: At most `raft.wire.FRAME_MAX` bytes. The caller reuses the buffer afterwards.

        Returns:
            Anything. The driver does not depend on whether a frame left.
        """
        ...
