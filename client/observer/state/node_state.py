"""The state of one node, as its frames report it."""

from dataclasses import dataclass, field
from functools import lru_cache
from typing import NamedTuple

from raftnow.client.observer.state.logs import ObservedLog
from raftnow.client.observer.state.report import Hardware, RequestDecision
from raftnow.client.observer.state.stores import Store
from raftnow.client.status.app_status import AppStatus
from raftnow.client.status.counters import Wear
from raftnow.client.text.names import ROLE_NAMES
from raftnow.client.text.printing import node_label
from raftnow.client.text.store_text import Key
from raftnow.raft.settings import Settings
from raftnow.raft.wire.message import FOLLOWER, LEADER

_DEFAULTS = Settings()
_FACTOR_MAX = 200  # Settings rejects longer timeouts, but a frame may carry any number.
_STUCK_MS = 4000  # with the default timeouts
# Maps each `NodeState.role_name` to the symbol that tables show for it.
ROLE_SIGNS = {
    "leader": "♛",
    "candidate": "▲",
    "pre-candidate": "△",
    "follower": "●",
    "learner": "○",
    "joining": "○",
    None: "·",
}
DISTANT = "far from host"  # Replaces the role of a node that `is_distant`.

# A node is low on memory if its free heap is below `LOW_MEMORY_KB`. A burst of writes could use up
# the rest, and the node would then stop its app.
LOW_MEMORY_KB = 3
LOW_MEMORY = "%s is low on memory: at times, only %d KB were free for its app"
YEARS_LOW = 2  # Users are warned if the flash would wear out within this many years.
WEARS_OUT = "at this rate, the flash of %s wears out in two years or less"
WEARS_OUT_ADVICE = "write only values that have changed, and less often or several at once"
APP_ERROR = "⚠ app error"  # Shown beside the role of a node with an `app_error`.
ASLEEP = "asleep"


@lru_cache(maxsize=8)
def _timeouts_for(election_min_ms: int) -> Settings:
    """Stretch the default timeouts in proportion to `election_min_ms`, as `long_timeouts` does."""
    factor = min(max(1, election_min_ms / _DEFAULTS.election_min_ms), _FACTOR_MAX)
    return Settings(
        election_min_ms=round(factor * _DEFAULTS.election_min_ms),
        election_max_ms=round(factor * _DEFAULTS.election_max_ms),
        heartbeat_ms=round(factor * _DEFAULTS.heartbeat_ms),
        proposal_ms=round(factor * _DEFAULTS.proposal_ms),
    )


class Ack(NamedTuple):
    """The frame `seq`, with which a node has acknowledged `leader` in `term`: an ack or a vote."""

    leader: int
    term: int
    seq: int
    at_ms: int


@dataclass(slots=True)
class NodeState:
    """The last known state of a node. A field is None while it is unknown.

    Only a simulator sets `is_off`, `is_member`, `election_at_ms`, `hardware`, `match_indexes`
    and `decisions`.
    """

    node_id: int
    last_seen_ms: int
    # True if the node's frames no longer reach this host.
    unreachable: bool = False
    was_link_down: bool = False  # True if all nodes became unreachable together with this one
    # True if the node is unreachable from this host, but its frames still reach the leader.
    is_distant: bool = False
    # True if the node has no power.
    is_off: bool | None = None
    role: int | None = None
    votes: bool = True  # False for a learner
    is_member: bool = True
    is_removed: bool = False  # according to a list of members
    # When the election timer expires.
    election_at_ms: int | None = None
    timer_set_ms: int = 0  # when `election_at_ms` was reported
    role_ms: int = 0  # when the node got its role
    # When its first frame arrived. None once it has been seen with a leader.
    leaderless_ms: int | None = None
    # (when, up to which index) it last committed entries before any leader had announced that.
    counted: tuple[int, int] | None = None
    # What a leader knows of its followers: see Report.
    match_indexes: dict[int, int] = field(default_factory=dict)
    granted: int = 0  # the votes that it has received as a candidate, including its own
    # {sender: the decision on its newest request}, the newest last
    decisions: dict[int, RequestDecision] = field(default_factory=dict)
    hardware: Hardware | None = None
    write_ms: int = 0  # when `hardware.write` changed
    term: int | None = None
    # The candidate that the node voted for in `term`, or NOBODY if it has not voted.
    vote: int | None = None
    leader: int | None = None
    # The last two, because a simulator may yet report that the newer one was lost.
    acks: tuple[Ack, ...] = ()
    log: ObservedLog | None = None
    last_index: int | None = None
    durable_index: int | None = None
    commit_index: int | None = None
    applied_index: int | None = None
    store: Store | None = None
    # Maps each key to the time at which its value changed.
    changed_ms: dict[Key, int] = field(default_factory=dict)
    # The node's app may still allocate this much heap. The amount is unknown for a simulated node.
    free_kb: int | None = None
    # The lowest `free_kb` since the app was first started.
    lowest_free_kb: int | None = None
    uptime_s: int | None = None
    # The node receives the leader's frames with this strength, in dBm.
    leader_rssi: int | None = None
    # The relay node that this node asks to repeat its frames, or None if it needs no relay.
    via: int | None = None
    via_ms: int = 0  # the time of the node's last relay request
    incarnation: int | None = None
    epoch: int | None = None
    seq: int | None = None
    # The node's frame counter, which wraps at 256.
    count: int = 0
    frames: int = 0
    # Counts the node's frames that this host did not receive.
    missed: int = 0
    wear: Wear | None = None
    # The file name of the running app. Empty if no app runs.
    app: str | None = None
    app_number: int = 0
    # Empty if the app has no error.
    app_error: str | None = None
    app_status: AppStatus | None = None  # the report that those three come from
    # How much of an incoming app the node has received, or None if no app is being transferred.
    percent: int | None = None
    # Empty if the node has no name.
    name: str = ""
    # Some settings must be the same on all nodes. These are this node's values for them.
    settings: dict[str, int] | None = None

    @property
    def label(self) -> str:
        return node_label(self.node_id, self.name)

    @property
    def timeouts(self) -> Settings:
        """The timeouts that the node probably has. It reports only its `election_min_ms`."""
        return _timeouts_for(self.settings["election_min_ms"] if self.settings else 0)

    @property
    def has_long_timeouts(self) -> bool:
        return self.timeouts.election_min_ms > _DEFAULTS.election_min_ms

    @property
    def stuck_ms(self) -> int:
        """An entry of this leader is stuck if it is not committed within this time."""
        return _STUCK_MS * self.timeouts.election_min_ms // _DEFAULTS.election_min_ms

    def acknowledges(self, leader: NodeState, now_ms: float) -> bool:
        """Return True if the node has recently answered `leader`, or is that leader."""
        if self is leader or self.is_distant:  # A distant node's acks reach only the leader.
            return True
        if not self.acks:
            return False
        ack = self.acks[-1]
        is_recent = now_ms - ack.at_ms < leader.timeouts.quorum_ms
        return is_recent and (ack.leader, ack.term) == (leader.node_id, leader.term)

    @property
    def is_reported(self) -> bool:
        """True if a simulator reports the node's true state."""
        return self.is_off is not None

    @property
    def role_name(self) -> str | None:
        return "removed" if self.is_removed else self.reported_state or self._observed_role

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
