"""The fuzzer's random faults: those of `Simulation.chaos`, and harsher ones.

At the end, tools.sim.workloads.liveness.settle clears all faults. Only the replays continue.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import combinations
from random import Random

from raftnow.firmware.frame_types import HELLO
from raftnow.raft.membership import has_acked_recently
from raftnow.raft.wire.framing import SRC_AT, TYPE_AT
from raftnow.raft.wire.message import (
    FIRST_CLIENT_ID,
    LEADER,
    LEARNER,
    REMOVED,
    VOTER,
)
from raftnow.tools.sim.faults.random_faults import (
    ELECTION_US,
    LEASE_US,
    PROBE_US,
    Faults,
    interpolate,
    isolate,
)
from raftnow.tools.sim.workloads.client import start_client
from raftnow.tools.sim.workloads.holders import start_holder
from raftnow.tools.sim.workloads.writes import Workload
from raftnow.tools.sim.world import World

# Each clock drifts by at most this much, so that the rates of two clocks differ by less than the
# default `drift_percent` of 2.
DRIFT_MAX_PPM = 9000
# Each kind of fault, and the probability that a run includes it.
SHARES = {
    "loss": 0.5,
    "delay": 0.5,
    "duplicates": 0.5,
    "cuts": 0.5,
    "partitions": 0.5,
    "crashes": 0.5,
    "power_cuts": 0.5,
    "blackouts": 0.5,
    "slow_flash": 0.5,
    "replays": 1,
    "jams": 1,
    "transfers": 0.5,
    "successions": 1,
    "changes": 0.5,
    "programs": 0.5,
    "wipes": 0.5,
    "pauses": 0.5,
    "small_buffers": 0.5,
    "clients": 0.5,
    "noise": 0.5,
    "radio": 0.5,
    "clock_jumps": 0.15,
    "floods": 0.15,
    "one_way_links": 0.2,
    "topologies": 0.5,
    "epochs": 0.25,
    "locks": 1,
    "settings": 0.3,
    "bare_majorities": 0.15,
}
# The owner of a cluster may make these edits to a config. Nodes work together only if they agree on
# the last four settings.
_EDITS = (
    "relay=false",
    "rate=far",
    "planned_voters=1",
    "planned_voters=7",
    "ephemeral_s=1",
    "vote=false",
    "name=shed",
    "bytes_max=100",
    "bytes_max=6000",
    "election_min_ms=600 election_max_ms=1200 heartbeat_ms=200",
    "drift_percent=10",
)
_JUMP_MAX_MS = 1500
_HOUR_MS = 3_600_000
_HELD_MS = 100
# With the default timers, a leader notices within this time that a voter has gone silent.
_SILENT_US = 400_000
# The longest time for which a lock holder is cut off. It can exceed the lock's TTL.
_ISOLATION_US = 3_000_000
# In a burst, an app makes several writes without waiting. The number of writes is drawn from this
# tuple.
_BURST_SIZES = (1, 1, 1, 2, 3, 20)
# Fewer sectors might not hold both the old and the new journal during a compaction.
_FEW_SECTORS = (12, 16)
_BROWN_OUT_BOOTS_MAX = 50


class RandomFaults(Faults):
    """The random faults and writes of one run.

    Args:
        world: The World in which the faults are scheduled.
        seconds: How long they last from now, in virtual time.
        only: Comma-separated kinds of faults, or "" to let the seed choose.
        start_holder: Starts an app on a node that competes for the lock.

    Raises:
        ValueError: `only` names an unknown kind.
    """

    def __init__(
        self,
        world: World,
        seconds: float,
        only: str = "",
        start_holder: Callable[[World, int], None] = start_holder,
    ) -> None:
        self._only = set(only.split(",")) if only else set()
        if not self._only.issubset(SHARES):
            raise ValueError("unknown kind of fault; choose from: " + ",".join(SHARES))
        self._start_holder = start_holder
        self._workload = Workload(world.nodes[1].config.new_state_machine())
        self._value = 0
        # No random writes are made until this time.
        self._quiet_until_us = 0
        super().__init__(world, seconds, stream="faults")

    def _choose_kinds(self) -> Iterator[tuple[str, float]]:
        for name, share in SHARES.items():
            # Draw both numbers for every kind, so that omitting one kind does not affect others.
            is_drawn = self.random.random() < share
            strength = self.random.random()
            if name in self._only or (is_drawn and not self._only):
                yield name, strength

    # The kinds of faults; `strength` is 0..1.

    def kind_slow_flash(self, strength: float) -> None:
        """Slow down flash writes. A few stall for up to 3 s, as if a sector had to be erased.

        Frames that arrive meanwhile are queued, and are all handled before the next write.
        """
        for node_id in self._ids:
            write_us = self.random.randrange(int(interpolate(1000, 61_000, strength)))
            # A stall takes 50 ms to 3 s, on a logarithmic scale.
            stall_us = int(50_000 * 60 ** self.random.random())
            stall_share = round(0.05 * strength, 3)
            self.world.hardware.slow(node_id, write_us / 1000, stall_share, stall_us / 1000)

    def kind_jams(self, strength: float) -> None:
        """Intercept frames and deliver them up to an hour later. Part of every run."""
        self._every(interpolate(3000, 300, strength), self._hold_back, self._any_node)
        remaining_us = self._end_us - self.world.now_us
        self._later(self.random.randrange(remaining_us), self._pass_an_hour)

    def kind_changes(self, strength: float) -> None:
        """Remove, promote and demote members by admin request. The leader undoes the changes."""
        draw_role = partial(self.random.choice, (REMOVED, VOTER, LEARNER))
        self._every(
            interpolate(3000, 500, strength), self.world.admin.change, draw_role, self._any_node
        )

    def kind_programs(self, strength: float) -> None:
        """Deploy new apps."""
        draw_app_number = partial(self.random.randrange, 4)
        self._every(interpolate(5000, 1000, strength), self.world.admin.app, draw_app_number)

    def kind_wipes(self, strength: float) -> None:
        """Erase the flash of nodes, but never of a majority of the voters."""
        self._every(interpolate(8000, 2000, strength), self._wipe, self._any_node)

    def kind_pauses(self, strength: float) -> None:
        """Stall a node's processor, as a garbage collection or a flash erase does."""
        self._longest_pause_ms = interpolate(20, 620, strength)
        self._every(interpolate(1000, 100, strength), self._pause)

    def kind_small_buffers(self, strength: float) -> None:
        """Shrink all receive buffers, down to 300 bytes at full strength."""
        for node_id in self._ids:
            self.world.hardware.rxbuf(node_id, int(300 + 2000 * (1 - strength)))

    def kind_clients(self, strength: float) -> None:
        """Run 1 to 3 clients that make writes. They retry unanswered writes through any node."""
        for _ in range(1 + int(3 * strength)):
            start_client(self.world, self.random.randrange(50, 1000))

    def kind_radio(self, strength: float) -> None:
        """Use the 802.11 model, with nodes at random positions. Some runs add jamming or motion."""
        self._side_m = interpolate(10, 110, strength)
        world = self.world
        world.links.radio()
        for node_id in self._ids:
            world.links.place(node_id, *self._random_position())
        if self.random.random() < 0.3:
            # Create hidden terminals: place two nodes so far apart that they cannot sense each
            # other. Their frames then collide at the nodes between them.
            for node_id, x in zip(self._ids, (0, 180), strict=False):
                world.links.place(node_id, x, 0)
            for node_id in self._ids[2:]:
                world.links.place(node_id, 90, 10 * node_id)

        if self.random.random() < 0.5:
            draw_duration_ms = partial(self.random.randint, 10, 2000)
            self._every(interpolate(5000, 1000, strength), self.world.links.jam, draw_duration_ms)
        if self.random.random() < 0.5:
            self._every(interpolate(5000, 1000, strength), self._move_node)

    def kind_clock_jumps(self, strength: float) -> None:
        """Advance or stop clocks, as light sleep does. Such runs make no lease reads."""
        self._every(interpolate(5000, 1000, strength), partial(jump_clock, self.world, self.random))

    def kind_floods(self, strength: float) -> None:
        """Replay hundreds of frames per second to all nodes."""
        play = partial(
            flood, self.world, self.random, ms=500, per_second=interpolate(50, 500, strength)
        )
        self._every(mean_ms=8000, action=play)

    def kind_topologies(self, strength: float) -> None:
        """Keep the nodes in a chain, or keep some links cut, so that frames are relayed."""
        if self.random.random() < 0.5:
            # Choose each node's range: one neighbour, about a quarter of the row, or half the row.
            reach = self.random.choice((1, 1 + len(self._ids) // 4, max(1, len(self._ids) // 2)))
            apply_cuts = partial(self.world.links.chain, reach)
        else:
            pairs = [pair for pair in combinations(self._ids, 2) if self.random.random() < 0.35]
            apply_cuts = partial(self._cut_links, pairs)
        # Repeat the cuts, because other faults occasionally heal all links.
        self._every(interpolate(300, 50, strength), apply_cuts)

    def kind_epochs(self, strength: float) -> None:
        """Make nodes boot shortly before their epoch ends."""
        for node_id in self._ids:
            left_ms = self.random.randrange(100, int(interpolate(8000, 2000, strength)))
            self.world.hardware.age(node_id, left_ms)

    def kind_locks(self, strength: float) -> None:
        """Run apps that compete for a lock. Cut off the lock's holder. Every run includes this."""
        for node_id in self.random.sample(self._ids, min(3, len(self._ids))):
            self._start_holder(self.world, node_id)
        self._every(interpolate(15_000, 5000, strength), self._isolate_holder)

    def kind_settings(self, strength: float) -> None:
        """Restart the nodes one after another, with an edited config or with the original one."""
        self._every(interpolate(10_000, 3000, strength), self._roll_out_settings)

    def kind_bare_majorities(self, strength: float) -> None:
        """In the last 4 to 8 s, make elections fail, and wipe all nodes but a bare majority."""
        duration_s = interpolate(4, 8, strength)
        begin_us = self._end_us - int(1_000_000 * duration_s)
        self._later(max(0, begin_us - self.world.now_us), self._leave_bare_majority)

    # Writes: at random times, and at the worst moments of the base class's faults.

    def _start_requests(self) -> None:
        self._every(self.random.uniform(20, 1000), self._write_on_any_node)
        super()._start_requests()

    def _replace_leader(self) -> None:
        """Also pause the writes, so that the leader's log gets committed."""
        self._quiet_until_us = self.world.now_us + LEASE_US + ELECTION_US
        super()._replace_leader()

    def _begin_transfer(self, leader: int) -> None:
        self._write(leader)
        super()._begin_transfer(leader)
        self._write(leader)

    def _power_cycle(self, node_id: int) -> None:
        super()._power_cycle(node_id)
        self._write(node_id)

    def _cut_outgoing_links(self, node_id: int) -> None:
        super()._cut_outgoing_links(node_id)
        self._later(self.random.randrange(PROBE_US), self._write, node_id)

    def _probe_old_leader(self, leader: int, duration_us: int) -> None:
        """Write only rarely on the old leader: its reads would then block (read index rule)."""
        self._quiet_until_us = self.world.now_us + duration_us
        if self.random.random() < 0.3:
            self._propose(leader)
        super()._probe_old_leader(leader, duration_us)

    def _schedule_probe(self, leader: int, within_us: int) -> None:
        super()._schedule_probe(leader, within_us)
        self._later(self.random.randrange(within_us), self._write_on_other_node, leader)

    def _write_on_other_node(self, leader: int) -> None:
        others = [node.id for node in self.world.alive() if node.id != leader]
        if others:
            self._propose(self.random.choice(others))

    def _write_on_any_node(self) -> None:
        alive = self.world.alive()
        if alive and self.world.now_us >= self._quiet_until_us:
            self._write(self.random.choice(alive).id)

    def _write(self, node_id: int) -> None:
        """Propose a burst of writes, sometimes more than fit in the node's session or the log."""
        for _ in range(self.random.choice(_BURST_SIZES)):
            self._propose(node_id)

    def _propose(self, node_id: int) -> None:
        self._value += 1
        self.world.propose(node_id, self._workload.command(self.random, self._value))

    # The implementation of the kinds above.

    def _hold_back(self, node_id: int) -> None:
        """Intercept the node's frames for a moment, and deliver them later.

        The delay is 1 to 20 times as long as the interception.
        """
        held_ms = self.random.randrange(5, 300)
        self.world.links.hold_back(node_id, held_ms)
        factor = 20 ** self.random.random()  # 1 to 20, on a logarithmic scale.
        later_us = int(1000 * held_ms * factor)
        self._later(later_us, self.world.links.give_back, node_id)

    def _pass_an_hour(self) -> None:
        """Intercept the frames of all nodes, and deliver them after the clocks skip an hour."""
        for node_id in self._ids:
            self.world.links.hold_back(node_id, _HELD_MS)
        self._later(1000 * _HELD_MS, self.world.hardware.skip, _HOUR_MS)
        for node_id in self._ids:
            delay_ms = _HELD_MS + self.random.randrange(1000)
            self._later(1000 * delay_ms, self.world.links.give_back, node_id)

    def _cut_links(self, pairs: list[tuple[int, int]]) -> None:
        for a, b in pairs:
            self.world.links.cut_link(a, b)

    def _isolate_holder(self) -> None:
        """Cut off the node that holds the lock, for a random time."""
        for holder in self.world.holders:
            holds_lock = bool(holder.token)
            if holds_lock:
                isolate(self.world, holder.node.id)
                self._later_unless_ended(self.random.randrange(_ISOLATION_US), self._heal)

    def _random_position(self) -> tuple[float, float]:
        side_m = self._side_m
        return round(self.random.uniform(0, side_m), 1), round(self.random.uniform(0, side_m), 1)

    def _move_node(self) -> None:
        """Move a node, perhaps out of range."""
        x, y = self._random_position()
        # Doubling the coordinates can take the node out of the square in which the nodes began.
        self.world.links.place(self._any_node(), 2 * x, 2 * y)

    def _roll_out_settings(self) -> None:
        """Restart most nodes, one after another, with the same random edits to their configs."""
        random = self.random
        edit_count = random.choice((0, 0, 1, 1, 3))  # 0 restores the original config.
        edits = random.sample(_EDITS, edit_count)
        words = " ".join(edits).split()
        apart_us = random.choice((1, 100_000, 1_000_000))
        shuffled_ids = random.sample(self._ids, len(self._ids))

        for position, node_id in enumerate(shuffled_ids):
            delay_us = position * apart_us
            if random.random() < 0.8 and self.world.now_us + delay_us < self._end_us:
                self._later(delay_us, self._configure, node_id, words)

    def _configure(self, node_id: int, words: Sequence[str]) -> None:
        """Restart the node with its config edited by `words`, which are `name=value` settings."""
        # Make no edits before the first commit. An edited node could otherwise found the cluster,
        # and give the store a different capacity.
        if not self.world.checks.committed:
            return
        if words:
            self.world.configure(node_id, words)
        else:
            # Leave out the empty `words`, so that the transcript shows the action without WORDS.
            self.world.configure(node_id)
        self.world.restart(node_id)

    def _leave_bare_majority(self) -> None:
        """Drop most frames, and erase nodes until only a bare majority of the voters is intact."""
        self.world.links.lose(0.9)
        for node_id in self.random.sample(self._ids, len(self._ids)):
            # `_wipe` crashes every node, but does not erase a node that is needed for a majority.
            self._wipe(node_id)
            # The erase is due after _SILENT_US. Restart the node just after that.
            self._later(_SILENT_US + 1, self.world.restart, node_id)

    def _wipe(self, node_id: int) -> None:
        """Crash a node, and erase its flash shortly afterwards.

        The delay is needed because the leader may rely on the node in a membership change until it
        notices that the node is silent.
        """
        self.world.crash(node_id)
        boots = self.world.nodes[node_id].boots
        self._later(_SILENT_US, self._wipe_if_dead, node_id, boots)

    def _wipe_if_dead(self, node_id: int, boots: int) -> None:
        """Erase the node's flash, if the node has stayed off since `_wipe`.

        Do nothing if too few voters with intact flash would remain to form a majority.
        """
        world = self.world
        if world.nodes[node_id].alive or world.nodes[node_id].boots != boots:
            return  # The node has restarted since `_wipe` crashed it.
        if self._is_reachable_for_a_leader(node_id):
            # A leader has not noticed yet that the node is off, so try again later. This happens if
            # the leader's timers are long, or if the node is a learner.
            self._later_unless_ended(_SILENT_US, self._wipe_if_dead, node_id, boots)
            return

        # An erased node loses its identity, so it matches none of the voters from before the erase.
        intact = {node.durable.identity for node in world.nodes.values() if node.id != node_id}
        for configuration in world.checks.configurations():
            if len(intact.intersection(configuration.voters)) < configuration.majority:
                return
        world.wipe(node_id)

    def _is_reachable_for_a_leader(self, node_id: int) -> bool:
        """Return True if a leader would still rely on the node in a membership change."""
        identity = self.world.nodes[node_id].durable.identity
        leaders = [node.raft for node in self.world.alive() if node.raft.role == LEADER]
        return any(has_acked_recently(raft, identity) for raft in leaders)


class OldNodeFaults(RandomFaults):
    """Random faults on nodes that soon reach the ends that real ones reach after days or years.

    Their journals have few sectors, they boot very often, and their counters are about to wrap.
    """

    def __init__(self, world: World, seconds: float, only: str = "") -> None:
        random = Random(f"{world.seed}/sectors")
        for node_id in world.nodes:
            world.hardware.sectors(node_id, random.choice(_FEW_SECTORS))
        super().__init__(world, seconds, only)
        self.kind_epochs(self.random.random())
        self._every(5000, self._brown_out, self._any_node)

    def _brown_out(self, node_id: int) -> None:
        """Let a node boot again and again, and mostly lose its power meanwhile.

        A torn record uses up the rest of its sector, for which complete boots need 200 records.
        """
        world = self.world
        world.hardware.tear(node_id)
        for _ in range(self.random.randrange(_BROWN_OUT_BOOTS_MAX)):
            world.crash(node_id)
            world.hardware.crash_in_write(node_id, self.random.choice((1, 1, 1, 2, 3, 8)))
            world.restart(node_id)


def jump_clock(world: World, random: Random) -> None:
    """Advance or stop the clock of a random node."""
    jump = random.choice((world.hardware.advance_clock, world.hardware.stop_clock))
    jump(random.choice(list(world.nodes)), random.randrange(50, _JUMP_MAX_MS))


def flood(world: World, random: Random, ms: float, per_second: float) -> None:
    """For the next `ms`, replay frames that trigger a handshake: Hellos and client frames."""
    frame_numbers = [
        number
        for number, frame in enumerate(world.sent)
        if frame[TYPE_AT] == HELLO or frame[SRC_AT] >= FIRST_CLIENT_ID
    ]

    def play(number: int) -> None:
        for node_id in world.nodes:
            world.links.play_back(number, node_id)

    if frame_numbers:
        replays = int(per_second * ms / 1000)
        for number in random.choices(frame_numbers, k=replays):
            world.after(random.randrange(int(1000 * ms)), play, number)
