"""The node's replica, as used by code that runs between two driver steps: apps and the gateway.

The driver runs the core only when a frame arrives or a timer expires. So each method that changes
the core also wakes the driver, whose next step persists and sends the change.
"""

try:
    from collections.abc import Callable
except ImportError:
    pass  # MicroPython does not have it, and ignores type hints

from raftnow.firmware.cluster_clock import ClusterClock
from raftnow.firmware.store.kvstore import KeyValueStore
from raftnow.raft import acks, member_timers
from raftnow.raft.core import Raft
from raftnow.raft.message import LEADER, LINEARIZABLE, NOBODY, identity
from raftnow.raft.proposals import PendingCommand, Proposals
from raftnow.raft.reads import ReadQueue

TYPE_CHECKING = False
if TYPE_CHECKING:
    from raftnow.firmware.leases import Leases


class Replica:
    """The core with its state machine, its pending requests and its clocks.

    Args:
        raft: The core. Between two steps, only read this attribute: see `for_update`.
        state_machine: The core's state machine.
        now_ms: Returns the node's time, in milliseconds that never wrap.
        wake: Makes the driver's next step run the timers; with `services=True` also the rare ones.
        nonce: A random number of this boot (raft.proposals.Proposals).

    Attributes:
        started_ms: When the driver was started.
        names: {node id: its name, or "" if it has none}, of this node and from the others' HELLOs.
        generation: The cluster's generation (firmware.membership.recovery).
        ephemeral_s: The TTL of this node's ephemeral keys.
        leases: The firmware.leases.Leases, or None until `load_leases` is called.
        is_diverged: True if the store is known to be wrong (firmware.corruption).
        in_sync_until_ms: A follower has fallen behind after this time, unless it has had all
            entries again that its leader reports as committed.
    """

    generation = 1
    ephemeral_s = 5
    leases: "Leases | None" = None
    is_diverged = False
    in_sync_until_ms = 0

    def __init__(
        self, raft: Raft, state_machine, now_ms: Callable[[], int], wake: Callable, nonce: int = 0
    ) -> None:
        self.raft = raft
        self.state_machine = state_machine
        self.now_ms = now_ms
        self.proposals = Proposals(raft, nonce)
        self.reads = ReadQueue(raft)
        self.cluster_clock = ClusterClock()
        self.started_ms = 0
        self.names: dict[int, str] = {}
        self.wake = wake

    def for_update(self) -> Raft:
        """Return the core to a caller that is about to change it, and wake the driver."""
        self.wake()
        return self.raft

    def has_pending(self) -> bool:
        """Return True while a proposal or a read awaits its result."""
        return self.proposals.has_pending() or self.reads.has_pending()

    def is_current(self) -> bool:
        """Return True if this node is in contact with a majority, and its store is up to date.

        Whatever relies on the local store without a linearizable read must ask this. While it is
        True, the store lacks no write that was committed over 4 s ago (freshness rule).
        """
        raft, now_ms = self.raft, self.now_ms()
        settings = raft.settings
        if self.is_diverged or raft.leader == NOBODY:
            return False
        # Until it has applied an entry of this term, a node does not know what is committed (§8).
        if raft.log.term_at(raft.applied_index) != raft.term:
            return False
        if raft.role == LEADER:
            return acks.majority_has(raft, "last_contact_ms", now_ms - settings.quorum_ms)
        return (
            now_ms - raft.leader_contact_ms <= settings.election_max_ms
            and now_ms < self.in_sync_until_ms
            and not member_timers.is_reported_silent(raft)
        )

    def is_online(self, node_id: int) -> bool:
        """Return True if this is our own id, or that of a member that answers the leader."""
        raft = self.raft
        peer = identity(node_id, raft.configuration.find(node_id)[0])
        return node_id == raft.id or member_timers.is_online(raft, peer)

    def name_of(self, node_id: int) -> str:
        """Return a node's name, or "" if it has none. If it is still unknown, ask the node."""
        if node_id not in self.names and self.is_online(node_id):
            self.raft.note_unknown_peer(node_id)  # the next tick of `Joining` asks
        return self.names.get(node_id, "")

    def load_leases(self) -> "Leases":
        """Return `leases`. A cluster without locks and ephemeral keys needs no memory for them."""
        if self.leases is None:
            from raftnow.firmware.leases import Leases

            self.leases = Leases(self)
        return self.leases

    def follow_leases(self) -> None:
        """Load `leases` once the store has one: if this node becomes leader, it expires them."""
        store = self.state_machine
        if self.leases is None and isinstance(store, KeyValueStore) and store.has_leases():
            self.load_leases()

    def propose(
        self, command: bytes, answer: Callable[[int, int, int, int], object], fence: bytes = b""
    ) -> PendingCommand | None:
        """Propose `command` for the log, and return what `Proposals.propose` does.

        Args:
            command: The encoded state machine command.
            answer: `answer(code, index, term, output)` is called exactly once with the result.
            fence: See raft.proposals.Proposals.propose.
        """
        self.for_update().set_time(self.now_ms())
        return self.proposals.propose(command, answer, fence)

    def read(self, done: Callable[[int], object], level: int = LINEARIZABLE) -> None:
        """Start a read of the state machine.

        Args:
            done: `done(code)` is called exactly once. If `code` is COMMITTED, the state machine is
                at least as recent as this call, but only during `done`
                (raft.reads.ReadQueue.begin).
            level: The consistency level, LINEARIZABLE or LEASE.
        """
        # A lease may have expired since the last step.
        self.for_update().set_time(self.now_ms())
        self.reads.begin(done, level)
