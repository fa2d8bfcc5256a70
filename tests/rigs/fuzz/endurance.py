"""The endurance phase of a fuzz run: the cluster must stay available beyond the longest timer.

During the fault phase, a failed write or a leaderless node is normal. Here faults are mild and far
apart, so the checks can be strict: every node follows the leader, every write is committed, and
replayed frames trigger few Hellos. Epochs end, clocks jump, replays flood the channel, a collector
disappears, and throughout the phase one node is down or cannot reach the leader.
"""

from contextlib import AbstractContextManager, nullcontext
from random import Random
from types import SimpleNamespace
from typing import Any

from raftnow.collector.finder import ChannelAnnouncer
from raftnow.firmware.auth import cluster_hash, discovery_key_of
from raftnow.firmware.node import peers
from raftnow.firmware.services import channels
from raftnow.raft.wire.configuration import NODES_MAX, Configuration
from raftnow.raft.wire.message import COMMITTED, VOTER, id_of
from raftnow.tools.sim.node import SimulatedNode
from raftnow.tools.sim.observer import Observer
from raftnow.tools.sim.workloads.liveness import demand, settle
from raftnow.tools.sim.workloads.writes import unconditional_command
from raftnow.tools.sim.world import World
from tests.rigs.fuzz.faults import flood, jump_clock

SHORT_S = 20
LONG_S = 680  # The longest timers last 600 s, and some start only after the first minute.
# On average, a phase has this many clock jumps and floods.
_FAULTS = 4
_PAUSE_MAX_MS = 10_000  # the longest time between two rounds
_RECOVERY_MS = 3000
# Recovery takes longer for a node whose frames do not reach the leader. It may have to find a relay
# node before it can do the handshake for a new epoch.
_RELAYED_RECOVERY_MS = 6000
_FLOOD_MS = 3000
# During a flood, a node may send this many Hellos per second. That allows for the rate limit, its
# burst, and real handshakes.
_HELLOS_PER_NODE_PER_S = 8
_HANDSHAKES_MS = 1000  # Handshakes go on for this long after a node has begun an epoch.
_COLLECTOR_MS = 2000
_CHANGE_MS = 100  # A membership change is committed within this time.


def _proof_ages_ms(node: SimulatedNode) -> list[int]:
    """Return the time since each of the node's verified peers was last verified."""
    known = node.running.transport.peers
    clock_ms = known.codec.clock(node.clock_ms())
    records = known._verified.values()  # noqa: SLF001  A board has no use for an accessor.
    return [clock_ms - verified_ms for _, _, _, verified_ms in records]


def _has_given_up_collector(node: SimulatedNode) -> bool:
    received_ms = node.channels.collector_ms
    return received_ms is not None and node.clock_ms() - received_ms >= channels.FORGOTTEN_MS


# The firmware's long timers (a minute or more), as they are called in reports.
TIMERS = ("epoch", "reverification", "verification", "collector", "promotion", "replacement")


class _Epochs(Observer[SimulatedNode]):
    """Tells whether a node has begun another epoch since its boot."""

    def __init__(self) -> None:
        self._at_boot: dict[int, int] = {}

    def booted(self, node: SimulatedNode) -> None:
        self._at_boot[node.id] = node.running.transport.codec.epoch

    def has_new_one(self, node: SimulatedNode) -> bool:
        epoch = node.running.transport.codec.epoch
        return epoch > self._at_boot.setdefault(node.id, epoch)


class Endurance:
    """The endurance phase of `world`, which lasts `seconds`; 0 skips it.

    Attributes:
        expired: The TIMERS that were seen to expire.
    """

    def __init__(self, world: World, seconds: float) -> None:
        self.world = world
        self.expired: set[str] = set()
        self._seconds = seconds
        self._epochs = _Epochs()
        world.observers.append(self._epochs)
        self._random = Random(f"{world.seed}/endurance")
        # The source and the destination of the link that is cut, or () if none is.
        self._cut_link = ()
        self._voters = set()  # the voters at the last poll

    def play(self) -> None:
        """Run the phase, then clear all faults again.

        Raises:
            Violation: A property is violated.
        """
        if not self._seconds:
            return
        world = self.world
        self._restart_all()
        self._promote_all()
        self._simulate_passing_collector()
        self._begin_lasting_fault()
        self._voters = set(self._configuration().voters)

        phase_ms = 1000 * self._seconds
        end_ms = world.now_ms + phase_ms
        # The nodes write in each round. Some rounds also have a fault, so that the whole phase has
        # about _FAULTS faults.
        round_ms = min(phase_ms / _FAULTS, _PAUSE_MAX_MS)
        rounds = phase_ms / round_ms
        fault_probability = _FAULTS / rounds
        recovery_ms = _RELAYED_RECOVERY_MS if self._cut_link else _RECOVERY_MS
        while world.now_ms < end_ms:
            next_ms = world.now_ms + round_ms
            if self._random.random() < fault_probability:
                fault = self._random.choice((self._flood, self._jump_clock))
                fault()
            demand(world, self._all_follow, "every node follows the leader", recovery_ms)
            self._note_timers()
            self._write()
            world.run_until(max(world.now_ms, next_ms))
        settle(world)

    def _restart_all(self) -> None:
        """Restart all nodes. Age some of them, so that their epoch runs out during this phase."""
        world = self.world
        for node_id, node in world.nodes.items():
            node.epoch_left_ms = None  # Undo any earlier ageing.
            if self._random.random() < 0.4:
                epoch_left_ms = self._random.randrange(1000 * SHORT_S // 2, 1000 * SHORT_S)
                world.hardware.age(node_id, epoch_left_ms)
            world.reset(node_id)
        settle(world)
        self._write()

    def _promote_all(self) -> None:
        """Try to promote every node, because the fault phase may have left few voters."""
        for node_id in self.world.nodes:
            self.world.admin.change(VOTER, node_id)
            self.world.run(_CHANGE_MS)

    def _simulate_passing_collector(self) -> None:
        """Simulate a collector that announces itself briefly and then disappears."""
        world = self.world
        config = self.world.nodes[1].config
        # The collector's real announcer runs on a fake radio and a fake Wi-Fi station.
        radio: Any = SimpleNamespace(
            channel=config.channel, send=lambda view: world.send_from_outside(bytes(view))
        )
        discovery_key = discovery_key_of(config.secret)
        station: Any = SimpleNamespace(
            is_connected=True, visit=lambda channel: None, settle=lambda channel: None
        )
        announcer = ChannelAnnouncer(
            cluster_hash(config.cluster),
            discovery_key,
            radio,
            self._random.randbytes,
            int(world.now_ms),
            station,
        )
        end_ms = world.now_ms + _COLLECTOR_MS

        def on_frame(frame: bytes) -> None:
            if world.now_ms < end_ms:
                world.at(world.now_us, answer, frame)

        def answer(frame: bytes) -> None:
            announcer.on_frame(frame, len(frame), int(world.now_ms))

        world.add_listener(on_frame)
        while world.now_ms < end_ms:
            world.run_until(announcer.tick(int(world.now_ms)))

    def _wait_for_leader(self) -> SimulatedNode:
        """Wait for a leader, and return it."""
        demand(self.world, self.world.leader, "a leader", _RECOVERY_MS)
        leader = self.world.leader()
        assert leader is not None
        return self.world.nodes[leader]

    def _configuration(self) -> Configuration:
        return self._wait_for_leader().raft.configuration

    def _begin_lasting_fault(self) -> None:
        """Begin one of two faults that last for the whole phase.

        Either a voter crashes, or its link to the leader is cut. Before a crash, a spare node joins
        if the cluster has room.

        With fewer than three voters, the fault is skipped, because no majority would remain.
        """
        should_crash = self._random.random() < 0.5
        if should_crash and len(self.world.nodes) < NODES_MAX:
            self.world.join(len(self.world.nodes) + 1)
            settle(self.world)

        voters = [id_of(who) for who in self._configuration().voters]
        leader = self._wait_for_leader().id
        if len(voters) < 3:
            return

        victim = self._random.choice([node_id for node_id in voters if node_id != leader])
        if should_crash:
            self.world.crash(victim)
        else:
            self._cut_link = victim, leader
            self.world.links.cut(victim, leader)

    def _jump_clock(self) -> None:
        jump_clock(self.world, self._random)
        self.world.run(_RECOVERY_MS)

    def _flood(self) -> None:
        """Replay old frames for a while, and check that they do not trigger too many Hellos."""
        world = self.world
        before = world.checks.counts["hellos"]
        frames_per_s = self._random.choice((10, 100))
        flood(world, self._random, _FLOOD_MS, frames_per_s)
        world.run(_FLOOD_MS)
        hellos = world.checks.counts["hellos"] - before
        epoch_ages_ms = [
            node.running.transport.codec.clock(node.clock_ms()) for node in world.alive()
        ]
        if min(epoch_ages_ms) < _FLOOD_MS + _HANDSHAKES_MS:
            # Skip the check, because a new epoch rightly causes a handshake with every peer.
            return
        allowed_hellos = _HELLOS_PER_NODE_PER_S * len(world.nodes) * _FLOOD_MS / 1000
        if hellos > allowed_hellos:
            facts = f"replayed frames triggered {hellos} Hellos within {_FLOOD_MS} ms"
            raise world.violation("airtime", facts)

    def _all_follow(self) -> bool:
        """Return True if there is a leader and every node that it can reach follows it."""
        leader = self.world.leader()
        # A node need not follow if it cannot hear the leader. `_cut_link` is (sender, receiver).
        return leader is not None and all(
            node.raft.leader == leader or (leader, node.id) == self._cut_link
            for node in self.world.alive()
        )

    def _write(self) -> None:
        """Write once from each node whose links are intact, and require every write to commit."""
        world = self.world
        # Each write gets a unique value, derived from the number of proposals so far.
        proposals = [
            world.propose(node.id, unconditional_command(-len(world.history.proposals)))
            for node in world.alive()
            if node.id not in self._cut_link
        ]
        demand(
            world,
            lambda: all(proposal.code is not None for proposal in proposals),
            "the result of a write",
        )
        for proposal in proposals:
            if proposal.code != COMMITTED:
                raise world.violation(
                    "liveness",
                    (
                        f"node {proposal.node} answers a write with code "
                        f"{proposal.code}, although the cluster is available"
                    ),
                )

    def _note_timers(self) -> None:
        """Infer from the nodes' state which of the TIMERS have expired, and update `expired`."""
        nodes = self.world.alive()
        proof_ages_ms = [age_ms for node in nodes for age_ms in _proof_ages_ms(node)]
        previous_voters = self._voters
        self._voters = set(self._configuration().voters)
        has_gained_voter = bool(self._voters - previous_voters)
        has_lost_voter = bool(previous_voters - self._voters)
        # "promotion" and "replacement" count only in long runs, as short runs shorten those timers.
        is_long = self._seconds >= LONG_S
        has_expired = {
            "epoch": any(map(self._epochs.has_new_one, nodes)),
            "reverification": any(age_ms >= peers.VERIFIED_MS // 2 for age_ms in proof_ages_ms),
            "verification": any(age_ms >= peers.VERIFIED_MS for age_ms in proof_ages_ms),
            "collector": any(map(_has_given_up_collector, nodes)),
            "promotion": is_long and has_gained_voter,
            "replacement": is_long and has_lost_voter,
        }
        self.expired.update(name for name in TIMERS if has_expired[name])


def last_phase(seconds: float, world: World, faults_s: float) -> AbstractContextManager[Endurance]:
    """Return an endurance phase that lasts `seconds`, to be played at the end of a run."""
    return nullcontext(Endurance(world, seconds))
