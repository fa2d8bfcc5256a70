"""A leader as its followers' acks show it, also to a host that is out of its range."""

from typing import NamedTuple

from raftnow.raft.wire.message import Message


class AckedLeader(NamedTuple):
    """The leader `node` of `term`, with the times of the first and the last ack to it."""

    term: int
    node: int
    first_ms: int
    last_ms: int

    def is_distant(self, unseen_since_ms: float, now_ms: float, timeout_ms: int) -> bool:
        """Return True if acks continue, although the leader was not seen for `timeout_ms`."""
        # The acks of a dead leader end just after its last frame.
        return now_ms - self.last_ms < timeout_ms <= self.last_ms - unseen_since_ms


def after_ack(known: AckedLeader | None, ack: Message, now_ms: int) -> AckedLeader:
    """Return the newest leader after a successful `ack`. A rejection may go to any node."""
    if known is None or ack.term > known.term:
        return AckedLeader(ack.term, ack.dst, now_ms, now_ms)
    return known._replace(last_ms=now_ms) if ack.term == known.term else known
