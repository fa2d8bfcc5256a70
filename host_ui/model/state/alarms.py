"""Raft's safety invariants, and alarms: pairs of frames that together prove a violation."""

from dataclasses import dataclass

from raftnow.client.text.names import TYPE_NAMES

ELECTION = "election safety"
VOTES = "one vote per term"
APPEND_ONLY = "leader append-only"
MATCHING = "log matching"
COMMIT_RULE = "commit rule"
COMPLETENESS = "leader completeness"
STATE_MACHINE_SAFETY = "state machine safety"
MONOTONICITY = "monotonicity"
READS = "linearizable reads"
DURABILITY = "durability"
PROPERTIES = {
    # §5.2 of the Raft paper
    ELECTION: "each term has at most one leader",
    VOTES: "a node votes for only one candidate in a term, even if it restarts",
    # §5.3
    APPEND_ONLY: "a leader never changes or deletes entries in its log",
    MATCHING: "an entry with the same index and term is the same on all nodes",
    # §5.4
    COMMIT_RULE: "a leader counts copies only for entries of its own term",
    COMPLETENESS: "every later leader has all committed entries",
    STATE_MACHINE_SAFETY: "all nodes apply the same entry at the same index",
    MONOTONICITY: "the term of a node never goes down",
    # §8
    READS: "a read shows every change that was confirmed before",
    DURABILITY: "a confirmed change is never lost",
}
# An invariant counts as examined once the frames have shown this.
EVIDENCE = {
    ELECTION: "two frames from a leader",
    VOTES: "a vote in an election",
    APPEND_ONLY: "a leader that names an entry twice",
    MATCHING: "an entry that is sent twice",
    COMMIT_RULE: "a new commit",
    COMPLETENESS: "a commit, and each later leader's first entry",
    STATE_MACHINE_SAFETY: "two nodes at the same index",
    MONOTONICITY: "two frames from a node",
    READS: "a client's write, and then a read",
    DURABILITY: "a client's write, and each later leader's first entry",
}


@dataclass(slots=True)
class Source:
    """The frame that a claim comes from. `who` is the sender's identity (id and incarnation)."""

    at_ms: int
    who: int
    epoch: int
    seq: int
    type: int
    # The sender's frame counter, which wraps at 256.
    count: int

    def is_before(self, other: "Source") -> bool:
        """Return True if the same node sent `other` after this frame."""
        return self.who == other.who and (self.epoch, self.seq) < (other.epoch, other.seq)


@dataclass(slots=True)
class Claim:
    """One side of a contradiction. `text` is what the node asserts, such as "leads term 3"."""

    text: str
    source: Source

    @property
    def node(self) -> int:
        """The sender's node id, which is the low byte of its identity."""
        return self.source.who & 0xFF

    @property
    def frame(self) -> str:
        """The frame's type, epoch and sequence number, for finding it in the Frames panel."""
        source = self.source
        return f"{TYPE_NAMES[source.type]} {source.epoch}/{source.seq}"


@dataclass(slots=True)
class Alarm:
    """A violation of an invariant: two claims that cannot both be true.

    Attributes:
        at_ms: The time of the frame that revealed it.
        property: The invariant, one of PROPERTIES.
        text: A description for the user.
        one: The earlier claim.
        other: The later claim.
    """

    at_ms: int
    property: str
    text: str
    one: Claim
    other: Claim
