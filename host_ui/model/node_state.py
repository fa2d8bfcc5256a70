"""The state of one node, as its frames report it."""

from dataclasses import dataclass, field

from raftnow.host_ui.client import store_text
from raftnow.host_ui.client.names import ROLE_NAMES
from raftnow.host_ui.client.printing import node_label
from raftnow.host_ui.client.store_text import Key, Value
from raftnow.host_ui.model.logs import ObservedLog
from raftnow.raft.message import FOLLOWER, LEADER

# {NodeState.role_name: its symbol in tables}
ROLE_SIGNS = {"leader": "♛", "candidate": "▲", "pre-candidate": "△", "follower": "●"}
ROLE_SIGNS |= {"learner": "○", "joining": "○", None: "·"}
DISTANT = "far from host"  # shown instead of the role of a node that `is_distant`

# A burst of writes can take this much more than a quiet cluster needs, and the app is then stopped.
LOW_MEMORY_KB = 3
LOW_MEMORY = "%s is low on memory: at times, only %d KB were free for its app"
YEARS_LOW = 2  # of the flash's lifetime
WEARS_OUT = "at this rate, the flash of %s wears out in two years or less"
WEARS_OUT_ADVICE = "write only values that have changed, and less often or several at once"
APP_ERROR = "⚠ app error"  # shown beside the role of a node that has an `app_error`


@dataclass(slots=True, frozen=True)
class Store:
    """A node's store after entry `index`. Nodes and checkpoints share it, so it never changes."""

    index: int
    values: dict[Key, Value]
    lock_holders: dict[str, int]  # lock: node id
    ephemeral_owners: dict[Key, int]  # key: node id
    ttls: dict[Key, str]  # key: its TTL as text

    @classmethod
    def read(cls, index: int, snapshot: bytes) -> "Store":
        """Decode snapshot data. Raises ValueError if it is corrupt."""
        store = store_text.store_of(snapshot)
        owners = store_text.lock_holders(store), store_text.ephemeral_owners(store)
        return cls(index, store_text.contents(store), *owners, store_text.expiring_keys(store))


@dataclass(slots=True)
class NodeState:
    """The last known state of a node. A field is None while it is unknown."""

    node_id: int
    last_seen_ms: int
    silent: bool = False  # the collector no longer receives it
    is_distant: bool = False  # it is silent, but the leader still receives it
    is_off: bool | None = None  # it has no power; known only from a simulator's reports
    role: int | None = None
    votes: bool = True  # False for a learner
    is_member: bool = True  # known only from a simulator's reports
    election_at_ms: int | None = None  # when its election timer expires; likewise
    term: int | None = None
    vote: int | None = None  # in `term`; NOBODY if it has not voted
    leader: int | None = None
    log: ObservedLog | None = None
    last_index: int | None = None
    durable_index: int | None = None
    commit_index: int | None = None
    applied_index: int | None = None
    store: Store | None = None
    changed_ms: dict[Key, int] = field(default_factory=dict)  # key: when its value changed
    free_kb: int | None = None  # the heap that its app may still allocate; unknown if simulated
    lowest_free_kb: int | None = None  # since that app was first started
    uptime_s: int | None = None
    leader_rssi: int | None = None  # dBm, of the leader's frames at this node
    via: int | None = None  # the relay node that it asks to repeat frames; None if it needs none
    via_ms: int = 0  # when it last asked
    incarnation: int | None = None
    epoch: int | None = None
    seq: int | None = None
    count: int = 0  # its frame counter, modulo 256
    frames: int = 0
    missed: int = 0  # frames that it sent and this host did not receive
    wear: dict[str, int] | None = None  # flash wear counters (firmware.node.counts)
    app: str | None = None  # file name of the running app; empty if there is none
    app_error: str | None = None  # the app's error; empty if there is none
    percent: int | None = None  # progress of an incoming app; None if there is no transfer
    name: str = ""  # empty if it has none
    settings: dict[str, int] | None = None  # those in which the nodes of a cluster must agree

    @property
    def label(self) -> str:
        return node_label(self.node_id, self.name)

    @property
    def role_name(self) -> str | None:
        return self.reported_state or self._observed_role

    @property
    def reported_state(self) -> str | None:
        """Why the node has no role, if a simulator has reported that, as in a lesson."""
        if self.is_off:
            return "crashed" if self.is_member else "removed"
        return None if self.is_member else "joining"

    @property
    def _observed_role(self) -> str | None:
        """The role that the node's frames show, which is all that a live cluster tells."""
        if self.role == FOLLOWER and not self.votes:
            return "learner"
        return None if self.role is None else ROLE_NAMES[self.role]

    @property
    def is_low_on_memory(self) -> bool:
        return self.lowest_free_kb is not None and self.lowest_free_kb < LOW_MEMORY_KB

    @property
    def last_applied(self) -> int | None:
        """The applied index. A leader applies on commit, and reports only its commit index."""
        return self.commit_index if self.role == LEADER else self.applied_index

    @property
    def outdated(self) -> bool:
        """True if the node has applied more entries than `store` reflects."""
        return self.store is not None and (self.last_applied or 0) > self.store.index


def following(count: int, known: int) -> str:
    """Say that `count` of the `known` nodes, the leader included, follow the leader."""
    return "%d of %d nodes follow the leader" % (count, known) if known > 1 else "the only node"
