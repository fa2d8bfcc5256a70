"""What the frames of a node say about it. No Qt."""

from dataclasses import dataclass, field

from raftnow.host_ui.client.store_text import Key, Value
from raftnow.host_ui.model.logs import ObservedLog
from raftnow.raft.message import FOLLOWER, LEADER
from raftnow.raft.names import ROLE_NAMES

# {NodeState.role_name: its sign in tables}
ROLE_SIGNS = {"leader": "♛", "candidate": "▲", "pre-candidate": "△", "follower": "●"}
ROLE_SIGNS |= {"learner": "○", None: "·"}


@dataclass(slots=True)
class NodeState:
    """One node. None in a field: not known."""

    node_id: int
    last_seen_ms: int
    silent: bool = False
    role: int | None = None
    votes: bool = True  # False: it is a learner, which has no vote
    term: int | None = None
    vote: int | None = None  # in `term`; NOBODY: it has not voted
    leader: int | None = None
    log: ObservedLog | None = None
    last_index: int | None = None
    durable_index: int | None = None
    commit_index: int | None = None
    applied_index: int | None = None
    digest: int | None = None
    store: dict[Key, Value] | None = None  # after entry `values_index`
    values_index: int | None = None
    changed_ms: dict[Key, int] = field(default_factory=dict)  # key: when its value changed
    heap: int | None = None  # bytes free
    uptime_s: int | None = None
    rssi: int | None = None  # dBm, at the collector
    leader_rssi: int | None = None  # dBm, how this node receives the leader
    incarnation: int | None = None
    epoch: int | None = None
    seq: int | None = None
    count: int = 0  # how many frames it has sent, modulo 256
    frames: int = 0
    missed: int = 0  # frames that it has sent and this host has not heard
    wear: dict[str, int] | None = None  # how worn its flash is: firmware.health.counts
    app: str | None = None  # the file that runs; empty: none
    complaint: str | None = None  # what is wrong with the app; empty: nothing
    percent: int | None = None  # how much of the next app has arrived; None: none is being sent

    @property
    def role_name(self) -> str | None:
        if self.role == FOLLOWER and not self.votes:
            return "learner"
        return None if self.role is None else ROLE_NAMES[self.role]

    @property
    def outdated(self) -> bool:
        """True if the node has applied more entries than we see in `store`."""
        if self.store is None or self.values_index is None:
            return False
        stated = self.applied_index
        if self.role == LEADER:
            # It applies at once what it commits, and only states the commit index.
            stated = self.commit_index
        return stated is not None and stated > self.values_index


def counted(received: int, known: int) -> str:
    """`4 of 5 nodes` if one is silent, else `5 nodes`. There may be more nodes that were already
    off when we began to listen."""
    number = str(known) if received == known else "%d of %d" % (received, known)
    return number + (" node" if known == 1 else " nodes")
