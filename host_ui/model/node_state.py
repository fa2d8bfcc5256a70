"""The state of one node, as its frames report it."""

from dataclasses import dataclass, field

from raftnow.host_ui.client import store_text
from raftnow.host_ui.client.names import ROLE_NAMES
from raftnow.host_ui.client.printing import node_label
from raftnow.host_ui.client.store_text import Key, Value
from raftnow.host_ui.model.logs import ObservedLog
from raftnow.raft.message import FOLLOWER, LEADER

# {NodeState.role_name: its symbol in tables}
ROLE_SIGNS = {
    "leader": "♛",
    "candidate": "▲",
    "pre-candidate": "△",
    "follower": "●",
    "learner": "○",
    "joining": "○",
    None: "·",
}
DISTANT = "far from host"  # This text replaces the role of a node that `is_distant`.

# A node with less free heap than this is low on memory. A burst of writes can take this much extra
# heap, and the node would then stop its app.
LOW_MEMORY_KB = 3
LOW_MEMORY = "%s is low on memory: at times, only %d KB were free for its app"
YEARS_LOW = 2  # Users are warned if the flash would wear out within this many years.
WEARS_OUT = "at this rate, the flash of %s wears out in two years or less"
WEARS_OUT_ADVICE = "write only values that have changed, and less often or several at once"
APP_ERROR = "⚠ app error"  # This text is shown beside the role of a node with an `app_error`.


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
        return cls(
            index,
            values=store_text.contents(store),
            lock_holders=store_text.lock_holders(store),
            ephemeral_owners=store_text.ephemeral_owners(store),
            ttls=store_text.expiring_keys(store),
        )


@dataclass(slots=True)
class NodeState:
    """The last known state of a node. A field is None while it is unknown.

    Only a simulator's reports set `is_off`, `is_member` and `election_at_ms`.
    """

    node_id: int
    last_seen_ms: int
    silent: bool = False  # True if the node's frames no longer reach the collector
    is_distant: bool = False  # True if the node is silent, but its frames still reach the leader
    is_off: bool | None = None  # True if the node has no power
    role: int | None = None
    votes: bool = True  # False for a learner
    is_member: bool = True
    election_at_ms: int | None = None  # when the election timer expires
    term: int | None = None
    vote: int | None = None  # the node's vote in `term`, or NOBODY
    leader: int | None = None
    log: ObservedLog | None = None
    last_index: int | None = None
    durable_index: int | None = None
    commit_index: int | None = None
    applied_index: int | None = None
    store: Store | None = None
    changed_ms: dict[Key, int] = field(default_factory=dict)  # key: when its value changed
    free_kb: int | None = None  # the heap that its app may still allocate; unknown if simulated
    lowest_free_kb: int | None = None  # the lowest `free_kb` since the app was first started
    uptime_s: int | None = None
    leader_rssi: int | None = None  # the strength of the leader's frames at this node, in dBm
    # This node asks the relay node `via` to repeat its frames. None means that it needs no relay.
    via: int | None = None
    via_ms: int = 0  # the time of the node's last relay request
    incarnation: int | None = None
    epoch: int | None = None
    seq: int | None = None
    count: int = 0  # the node's frame counter, modulo 256
    frames: int = 0
    missed: int = 0  # the number of the node's frames that this host did not receive
    wear: dict[str, int] | None = None  # flash wear counters (firmware.node.counts)
    app: str | None = None  # file name of the running app; empty if there is none
    app_error: str | None = None  # the app's error; empty if there is none
    percent: int | None = None  # progress of an incoming app; None if there is no transfer
    name: str = ""  # empty if the node has no name
    settings: dict[str, int] | None = None  # the settings in which all nodes must agree

    @property
    def label(self) -> str:
        return node_label(self.node_id, self.name)

    @property
    def role_name(self) -> str | None:
        return self.reported_state or self._observed_role

    @property
    def reported_state(self) -> str | None:
        """Why the node has no role: "crashed", "removed" or "joining". Otherwise None.

        Only a simulator reports these states, for example in a lesson.
        """
        if self.is_off:
            return "crashed" if self.is_member else "removed"
        return None if self.is_member else "joining"

    @property
    def _observed_role(self) -> str | None:
        """The name of the role that the node's frames show, or None if that is unknown."""
        if self.role == FOLLOWER and not self.votes:
            return "learner"
        return None if self.role is None else ROLE_NAMES[self.role]

    @property
    def is_low_on_memory(self) -> bool:
        return self.lowest_free_kb is not None and self.lowest_free_kb < LOW_MEMORY_KB

    @property
    def last_applied(self) -> int | None:
        """The applied index.

        A leader reports only its commit index. That index is used instead, because a leader applies
        entries as soon as it commits them.
        """
        return self.commit_index if self.role == LEADER else self.applied_index

    @property
    def outdated(self) -> bool:
        """True if the node has applied more entries than `store` reflects."""
        return self.store is not None and (self.last_applied or 0) > self.store.index


def followers_text(count: int, known: int) -> str:
    """Say that `count` of the `known` nodes, the leader included, follow the leader."""
    return f"{count} of {known} nodes follow the leader" if known > 1 else "the only node"
