"""The faults of one run of the simulator. They follow from its seed.

Each run first chooses which kinds of faults it has, then how strong each is. So runs differ in
kind, not only in detail (swarm testing). At the end everything is repaired, and the cluster must
get a leader and equal stores."""

from functools import partial
from random import Random

from raftnow.raft.message import (
    CANDIDATE,
    COMMITTED,
    EVERYONE,
    FIRST_CLIENT_ID,
    HELLO,
    LEARNER,
    LEASE,
    LINEARIZABLE,
    REMOVED,
    STALE,
    VOTER,
)
from raftnow.raft.wire import FRAME_MAX
from raftnow.tools.sim.workload import Workload

LIVENESS_MS = 10_000  # 33 of the longest election timeouts
_KIND = "kind_"  # the names of methods that are kinds of faults begin with this
_SHARE = 0.5  # of the runs that have a given kind of fault
_SHARES = {"clock_jumps": 0.15, "floods": 0.15, "one_way_links": 0.2, "epochs": 0.25}  # rarer kinds
_JUMP_MAX_MS = 1500
_SILENT_US = 400_000  # after this time, a leader knows that a node is silent
_TEST_US = 500_000  # longer than a lease and an election together
_DEPOSED_US = 1_000_000  # a leader that nobody hears may go on for this time
_ELECTION_US = 600_000  # longer than an election takes
_POLL_US = 2000
_LEASE_US = 150_000  # about as long as a lease lasts
_TESTS = 8
_AT_ONCE = (1, 1, 1, 2, 3, 20)  # how many changes an app makes without waiting
_HOUR_MS = 3_600_000
_HELD_MS = 100
_RECENT_FRAMES = 200  # how many frames are sent in some seconds
_LATE_FRAMES = 40  # how many frames in a row may come late
_LAST_VALUES = 1 << 24  # values from here on were never used before


class RandomFaults:
    """The faults of `world`, for `seconds` from now on. `kinds`: their names. `only`: names of
    kinds with commas between them, or "": then the seed chooses. Raises ValueError if there is no
    such kind."""

    def __init__(self, world, seconds, only=""):
        self.world = world
        self.random = random = Random("%d/faults" % world.seed)
        self._ids = list(world.nodes)
        self._workload = Workload(world.nodes[1].config.new_state_machine())
        self._end_us = world.now_us + int(seconds * 1_000_000)
        self._value = 0
        self._heal_us = 0
        self._quiet_until_us = 0  # until then, there are no random writes
        self.kinds = []
        sure = only.split(",") if only else ["replays", "jams", "successions"]
        kinds = [name.removeprefix(_KIND) for name in vars(RandomFaults) if name.startswith(_KIND)]
        if not set(sure) <= set(kinds):
            raise ValueError("there are only these faults: " + ",".join(kinds))
        for name in kinds:
            # Both numbers are used up for every kind, so that leaving one out changes no other.
            exists, strength = random.random() < _SHARES.get(name, _SHARE), random.random()
            if name in sure or exists and not only:
                self.kinds.append(name)
                getattr(self, _KIND + name)(strength)
        self._repair_ms = random.uniform(100, 3000)
        self._every(self._repair_ms, self._repair)
        self._every(random.uniform(20, 1000), self._ask)
        self._every(random.uniform(20, 1000), self._read)
        world.links("faults: " + (", ".join(self.kinds) or "none"))

    # The kinds of faults; `strength` is 0..1.

    def kind_loss(self, strength):
        self.world.lose(round(0.02 + 0.4 * strength, 3))

    def kind_delay(self, strength):
        self.world.delay(round(5 + 100 * strength * strength, 3))

    def kind_duplicates(self, strength):
        self.world.duplicate(round(0.05 + 0.5 * strength, 3))

    def kind_cuts(self, strength):
        self._heal_us = 1000 * self.random.randrange(100, 3000)
        self._every(2000 - 1800 * strength, self._cut)

    def kind_partitions(self, strength):
        self._heal_us = 1000 * self.random.randrange(100, 3000)
        self._every(4000 - 3500 * strength, self._split)
        self._every(4000 - 3500 * strength, self._replace_leader)

    def kind_crashes(self, strength):
        self._every(5000 - 4500 * strength, self.world.crash, self._someone)

    def kind_power_cuts(self, strength):
        for node_id in self._ids:
            if self.random.random() < 0.7:
                self.world.tear(node_id)
        writes = partial(self.random.randint, 1, 3)
        self._every(4000 - 3500 * strength, self.world.crash_in_write, self._someone, writes)

    def kind_blackouts(self, strength):
        self._every(15_000 - 10_000 * strength, self._crash_all)

    def kind_slow_flash(self, strength):
        """Some flash writes take up to 3 s, as sectors must be erased. Frames that arrive meanwhile
        wait, and are then all handled before the next write."""
        for node_id in self._ids:
            write_us = self.random.randrange(int(1000 + 60_000 * strength))
            stall_us = int(50_000 * 60 ** self.random.random())
            self.world.slow(node_id, write_us / 1000, round(0.05 * strength, 3), stall_us / 1000)

    def kind_replays(self, strength):
        """In every run, an attacker without the secret plays back frames, also after everything
        else is repaired. And frames come late, also to nodes that were out of reach when they were
        sent."""
        self._play_back(200 - 180 * strength)
        self._every(3000 - 2700 * strength, self._deliver_late, self._anyone)

    def kind_jams(self, strength):
        """In every run, the attacker holds back frames from nodes, and plays them back later:
        after moments, after seconds, and after an hour."""
        self._every(3000 - 2700 * strength, self._hold_back, self._anyone)
        self._later(self.random.randrange(self._end_us - self.world.now_us), self._pass_an_hour)

    def kind_transfers(self, strength):
        self._every(1000 - 900 * strength, self.world.transfer, self._anyone)

    def kind_successions(self, strength):
        """In every run, the leader changes while apps write, and while nobody hears it."""
        self._every(5000 - 4000 * strength, self._hand_over)
        self._every(10_000 - 8000 * strength, self._restart_unheard)

    def kind_changes(self, strength):
        """Admin requests to remove, promote and demote members. The leader brings them back by
        itself."""
        role = partial(self.random.choice, (REMOVED, VOTER, LEARNER))
        self._every(3000 - 2500 * strength, self.world.change, role, self._anyone)

    def kind_programs(self, strength):
        """Clients give the nodes new apps."""
        self._every(5000 - 4000 * strength, self.world.app, partial(self.random.randrange, 4))

    def kind_wipes(self, strength):
        """The flash of nodes is erased, but never that of a majority of the voters."""
        self._every(8000 - 6000 * strength, self._wipe)

    def kind_pauses(self, strength):
        """A node's processor stops for a while, as during a garbage collection or a flash
        erase."""
        self._longest_pause_ms = 20 + 600 * strength
        self._every(1000 - 900 * strength, self._pause)

    def kind_small_buffers(self, strength):
        for node_id in self._ids:
            self.world.rxbuf(node_id, int(300 + 2000 * (1 - strength)))

    def kind_clients(self, strength):
        """Clients make changes, and repeat those that got no answer, through any node."""
        for _ in range(1 + int(3 * strength)):
            self.world.client(self.random.randrange(50, 1000))

    def kind_noise(self, strength):
        """Frames from outside the cluster, and damaged frames."""
        self._every(100 - 90 * strength, self._bad_frame)

    def kind_radio(self, strength):
        self._side_m = 10 + 100 * strength
        world = self.world
        world.radio()
        for node_id in self._ids:
            world.place(node_id, *self._somewhere())
        if self.random.random() < 0.3:
            # Two nodes that do not sense each other; all others hear both.
            for node_id, x in zip(self._ids, (0, 180), strict=False):
                world.place(node_id, x, 0)
            for node_id in self._ids[2:]:
                world.place(node_id, 90, 10 * node_id)
        if self.random.random() < 0.5:
            ms = partial(self.random.randint, 10, 2000)
            self._every(5000 - 4000 * strength, self.world.jam, ms)
        if self.random.random() < 0.5:
            self._every(5000 - 4000 * strength, self._carry)

    def kind_clock_jumps(self, strength):
        """Clocks jump forward or stand still, as in light sleep. Then nobody reads by lease."""
        self._every(5000 - 4000 * strength, partial(jump_clock, self.world, self.random))

    def kind_floods(self, strength):
        """The attacker plays back hundreds of frames a second to all nodes."""
        play = partial(flood, self.world, self.random, 500, 50 + 450 * strength)
        self._every(8000, play)

    def kind_one_way_links(self, strength):
        """One node cannot hear another, until the end of the run."""
        if len(self._ids) > 1:
            # Other faults heal all links now and then.
            self._every(
                500 - 400 * strength, partial(self.world.cut, *self.random.sample(self._ids, 2))
            )

    def kind_epochs(self, strength):
        """Nodes boot shortly before their epoch ends."""
        for node_id in self._ids:
            self.world.age(node_id, self.random.randrange(100, int(8000 - 6000 * strength)))

    # How faults happen again and again.

    def _every(self, mean_ms, action, *draws):
        """Call `action` again and again, at random times, `mean_ms` apart on average. The functions
        `draws` give its arguments."""
        due_us = self.world.now_us + int(1000 * self.random.expovariate(1 / mean_ms)) + 1
        if due_us < self._end_us:
            self.world.at(due_us, self._recur, (mean_ms, action, draws))

    def _recur(self, what):
        mean_ms, action, draws = what
        action(*[draw() for draw in draws])
        self._every(mean_ms, action, *draws)

    def _anyone(self):
        return self.random.choice(self._ids)

    def _someone(self):
        """A node; more often the leader, as its failure does the most harm."""
        leader = self.world.leader()
        if leader is not None and self.random.random() < 0.4:
            return leader
        return self._anyone()

    def _cut(self):
        a, b = self._someone(), self._anyone()
        if self.random.random() < 0.5:
            a, b = b, a
        if a != b:
            self.world.cut(a, b)
            self._later(self.random.randrange(2 * self._heal_us), self.world.mend, a, b)

    def _replace_leader(self):
        """Cut off the leader a little later, when all entries of its log are committed. Another
        node becomes leader, and the old one does not know."""
        self._quiet_until_us = self.world.now_us + _LEASE_US + _ELECTION_US
        self._later(_LEASE_US, self._isolate)

    def _isolate(self):
        leader = self.world.leader()
        if leader is not None:
            self.world.partition(
                [[leader], [node_id for node_id in self._ids if node_id != leader]]
            )
            self._await_rival(leader, self.world.now_us + _ELECTION_US)
            self._later(_ELECTION_US + self.random.randrange(2 * self._heal_us), self._heal)

    def _await_rival(self, leader, until_us):
        if self.world.leader() != leader:
            self._test_old_leader(leader, self.random.choice((_LEASE_US, _DEPOSED_US)))
        elif self.world.now_us < until_us:
            self._later(_POLL_US, self._await_rival, leader, until_us)

    def _split(self):
        count = self.random.choice((2, 2, 3))
        groups = [[] for _ in range(count)]
        for node_id in self._ids:
            self.random.choice(groups).append(node_id)
        if self.random.random() < 0.25:
            bridge = self._anyone()
            for group in groups:
                if bridge not in group:
                    group.append(bridge)
        if self.random.random() < 0.2:
            # A star: all nodes hear only one, which may lack entries.
            hub = self._anyone()
            groups = [[hub, node_id] for node_id in self._ids if node_id != hub]
        leader = self.world.leader()
        self.world.partition([group for group in groups if group])
        if leader is not None:
            self._test_old_leader(leader, _TEST_US)
        self._later(self.random.randrange(2 * self._heal_us), self._heal)

    def _heal(self):
        self.world.heal()
        self._deliver_late(self._anyone())

    def _later(self, delay_us, function, *arguments):
        self.world.at(self.world.now_us + delay_us, lambda given: function(*given), arguments)

    def _somewhere(self):
        side_m = self._side_m
        return round(self.random.uniform(0, side_m), 1), round(self.random.uniform(0, side_m), 1)

    def _carry(self):
        """Move a node, perhaps out of range."""
        x, y = self._somewhere()
        self.world.place(self._anyone(), 2 * x, 2 * y)

    def _crash_all(self):
        for node_id in self._ids:
            self.world.crash(node_id)

    def _repair(self):
        dead = [node_id for node_id in self._ids if not self.world.nodes[node_id].alive]
        if dead:
            self.world.restart(self.random.choice(dead))

    def _play_back(self, mean_ms):
        self.world.play_back(self.random.randrange(1 << 30), self._anyone())
        delay_us = 1 + int(1000 * self.random.expovariate(1 / mean_ms))
        self._later(delay_us, self._play_back, mean_ms)

    def _deliver_late(self, node_id):
        """Some of the frames that were sent to node `node_id` in the last seconds arrive now."""
        recorded = self.world.sent
        end = len(recorded)
        begin = max(0, end - self.random.randrange(1, _RECENT_FRAMES))
        for number in range(begin, min(end, begin + _LATE_FRAMES)):
            src, dst = recorded[number][4:6]
            if src != node_id and dst in (node_id, EVERYONE):
                self.world.play_back(number, node_id)

    def _hold_back(self, node_id):
        held_ms = self.random.randrange(5, 300)
        self.world.hold_back(node_id, held_ms)
        later_us = int(1000 * held_ms * 20 ** self.random.random())
        self._later(later_us, self.world.give_back, node_id)

    def _pass_an_hour(self):
        for node_id in self._ids:
            self.world.hold_back(node_id, _HELD_MS)
        self._later(1000 * _HELD_MS, self.world.skip, _HOUR_MS)
        for node_id in self._ids:
            self._later(
                1000 * (_HELD_MS + self.random.randrange(1000)), self.world.give_back, node_id
            )

    def _bad_frame(self):
        random = self.random
        recorded = self.world.sent
        if recorded and random.random() < 0.8:
            frame = bytearray(recorded[random.randrange(len(recorded))])
            if random.random() < 0.7:
                for _ in range(random.choice((1, 1, 3))):
                    frame[random.randrange(len(frame))] ^= 1 << random.randrange(8)
            else:
                frame = frame[: random.randrange(1, len(frame))]
        else:
            frame = random.randbytes(random.randrange(1, FRAME_MAX + 1))
        self.world.disturb(random.choice(self._ids), bytes(frame))

    def _ask(self):
        alive = self.world.alive()
        if alive and self.world.now_us >= self._quiet_until_us:
            self._write(self.random.choice(alive).id)

    def _write(self, node_id):
        """The app of node `node_id` writes: often several changes at once, sometimes more than fit
        into its session or the log."""
        for _ in range(self.random.choice(_AT_ONCE)):
            self._propose(node_id)

    def _hand_over(self):
        """The leader transfers leadership while its app writes. Often nobody hears it from then
        on."""
        leader = self.world.leader()
        if leader is None:
            return
        self._write(leader)
        self.world.transfer(self._anyone())
        self._write(leader)
        if self.random.random() < 0.5:
            self._silence(leader)

    def _restart_unheard(self):
        """All nodes restart and write at once. Nobody hears the next leader, not even its first
        entry."""
        for node_id in self._ids:
            self.world.crash(node_id)
            self.world.restart(node_id)
            self._write(node_id)
        self._await_candidate(self.world.now_us + _DEPOSED_US)

    def _await_candidate(self, until_us):
        for node in self.world.alive():
            if node.raft.role == CANDIDATE:
                self._silence(node.id)
                self._later(self.random.randrange(_LEASE_US), self._hand_over)
                return
        if self.world.now_us < until_us:
            self._later(_POLL_US // 2, self._await_candidate, until_us)

    def _silence(self, node_id):
        """For a while nobody hears node `node_id`. It hears the others, and goes on writing."""
        for other in self._ids:
            if other != node_id:
                self.world.cut(node_id, other)
        self._later(self.random.randrange(_TEST_US), self._write, node_id)
        self._later(self.random.randrange(2 * _ELECTION_US), self._heal)

    def _propose(self, node_id):
        self._value += 1
        self.world.propose(node_id, self._workload.command(self.random, self._value))

    def _read(self):
        alive = self.world.alive()
        if alive:
            self._read_at(self.random.choice(alive).id)

    def _read_at(self, node_id):
        level = self.random.choice((LINEARIZABLE, LEASE, LEASE, STALE))
        is_unsafe = level == LEASE and "clock_jumps" in self.kinds
        self.world.read(node_id, LINEARIZABLE if is_unsafe else level)

    def _wipe(self):
        """A node's power is cut, then its flash is erased. Until the leader knows that it is
        silent, it may count on it in a change of members: so the flash is erased a little later."""
        node_id = self._anyone()
        self.world.crash(node_id)
        boots = self.world.nodes[node_id].boots
        self._later(_SILENT_US, self._wipe_if_dead, node_id, boots)

    def _wipe_if_dead(self, node_id, boots):
        """Erase its flash, unless too few voters would be left with their data for a majority: then
        there could never be a leader again."""
        world = self.world
        if world.nodes[node_id].alive or world.nodes[node_id].boots != boots:
            return
        intact = [b.durable.identity for b in world.nodes.values() if b.id != node_id]
        for configuration in world.checks.configurations():
            if sum(who in intact for who in configuration.voters) < configuration.majority:
                return
        world.wipe(node_id)

    def _pause(self):
        node_id = self._someone()
        ms = round(self.random.uniform(1, self._longest_pause_ms), 3)
        self.world.stall(node_id, ms)
        if node_id == self.world.leader():
            self._test_old_leader(node_id, round(1000 * ms))

    def _test_old_leader(self, leader, us):
        """For `us`, `leader` may not know that there is a new leader. Meanwhile others write, and
        the old leader is asked for reads: it must not answer with old data. It gets few writes
        itself: after one, its reads would wait (read index rule), and test nothing."""
        self._quiet_until_us = self.world.now_us + us
        if self.random.random() < 0.3:
            self._propose(leader)
        for _ in range(_TESTS):
            self._later(self.random.randrange(us), self._read_at, leader)
            self._later(self.random.randrange(us), self._ask_but, leader)
            self._later(self.random.randrange(us), self._deliver_late, leader)
        self._later(us - 1, self._read_at, leader)

    def _ask_but(self, leader):
        others = [node.id for node in self.world.alive() if node.id != leader]
        if others:
            self._propose(self.random.choice(others))


def jump_clock(world, random: Random) -> None:
    """The clock of a random node jumps forward, or stands still."""
    jump = random.choice((world.advance_clock, world.stop_clock))
    jump(random.choice(list(world.nodes)), random.randrange(50, _JUMP_MAX_MS))


def flood(world, random: Random, ms: float, per_second: float) -> None:
    """For the next `ms`, all nodes hear recordings of the frames that call for a handshake: Hellos,
    and frames of clients."""
    numbers = [
        n for n, frame in enumerate(world.sent) if frame[1] == HELLO or frame[4] >= FIRST_CLIENT_ID
    ]

    def play(number):
        for node_id in world.nodes:
            world.play_back(number, node_id)

    if numbers:
        for number in random.choices(numbers, k=int(per_second * ms / 1000)):
            world.at(world.now_us + random.randrange(int(1000 * ms)), play, number)


def settle(world):
    """Repair radio, flash and power of all nodes. Then there must be a leader, a write must
    succeed, and all stores must become equal. Raises Violation."""
    world.repair()

    def quiet():
        return world.leader() and world.checks.all_equal()

    demand(world, quiet, "a leader, equal logs")
    demand(world, _committed_everywhere(world), "a write on every node")

    def one_app():
        # To agree on it takes one more entry, which may not be on all nodes yet.
        return len({b.driver.apps.runs for b in world.alive()}) == 1 and quiet()

    demand(world, one_app, "one app")
    world.checks.finish()


def _committed_everywhere(world):
    """A predicate that writes through the leader until a write succeeds. True once it is applied on
    all nodes."""
    workload = Workload(world.nodes[1].config.new_state_machine())
    tries = []

    def done():
        if not tries or (tries[-1].code or COMMITTED) != COMMITTED:
            leader = world.leader()
            if leader is None:
                return False
            command = workload.sure_command(_LAST_VALUES + len(tries))
            tries.append(world.propose(leader, command))
        return tries[-1].code == COMMITTED and world.checks.all_equal()

    return done


def demand(world, predicate, what, limit_ms=LIVENESS_MS):
    """Let time pass until `predicate()`. Raises Violation if that takes more than `limit_ms`."""
    if not world.run_until_true(predicate, limit_ms):
        nodes = "; ".join(
            "node %d term %d, %d/%d"
            % (b.id, b.raft.term, b.raft.applied_index, b.raft.log.last_index)
            for b in world.alive()
        )
        facts = "%d ms after the last fault, still missing: %s; leader %s; %s"
        raise world.violation("liveness", facts % (limit_ms, what, world.leader(), nodes))
