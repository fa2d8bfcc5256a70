"""The simulated cluster for benchmarks: nodes close together, on a radio medium with carrier sense
and collisions.
"""

from math import cos, pi, sin

from raftnow.firmware.radio.airtime import FAR
from raftnow.firmware.storage import ring_storage
from raftnow.firmware.store.encoding import VALUE_MAX_BYTES
from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.membership import VOTERS_MAX
from raftnow.raft.message import COMMITTED
from raftnow.tools.sim.rates import MBITS, airtime_us
from raftnow.tools.sim.timing import SPINS, Timing
from raftnow.tools.sim.world import World

_RADIUS_M = 5.0  # all links are strong
_LIMIT_MS = 20_000


class BenchCluster:
    """A simulated cluster with all checkers enabled.

    Args:
        nodes: The number of nodes, of which `voters` vote.
        loss: The share of frames (0..1) that a receiver misses.
        loop: The main loop's timing; see tools.sim.timing.
        slow: The nodes with an ESP32-C6, which always sends at 1 Mbit/s.
        settings: Settings for the nodes' config.
    """

    def __init__(
        self,
        nodes,
        loss=0.0,
        seed=1,
        loop=SPINS,
        slow=(),
        voters=VOTERS_MAX,
        **settings,
    ):
        self.world = world = World(
            seed,
            nodes,
            boot_spread_ms=0,
            drift_ppm=0,
            settings=settings,
            timing=Timing(loop),
            voters=voters,
        )
        world.air.use("radio")
        for node_id in slow:
            world.nodes[node_id].rate = FAR
        self._place_nodes(nodes)
        if loss:
            world.lose(loss)
        self.mbits = MBITS[world.nodes[1].rate]
        self._written = 0
        self.last_us = {}  # node id -> when it last passed a frame to the radio
        world.add_listener(self._on_overheard)
        self.lengths = {}  # frame type -> longest length seen
        self.wait(world.leader)
        self.first_leader_ms = world.now_ms  # all nodes are switched on at 0
        self.wait(lambda: len(self._members()) == nodes)
        self.settled()

    def _place_nodes(self, nodes):
        for node_id in self.world.nodes:
            angle = 2 * pi * node_id / nodes
            x, y = _RADIUS_M * cos(angle), _RADIUS_M * sin(angle)
            self.world.place(node_id, round(x, 1), round(y, 1))

    def _members(self):
        leader = self.world.leader()
        return self.world.nodes[leader].raft.configuration.members if leader else ()

    def _on_overheard(self, frame):
        self.last_us[frame[4]] = self.world.now_us
        kind = frame[1]
        self.lengths[kind] = max(self.lengths.get(kind, 0), len(frame))

    def air_us(self, kind):
        """Return the airtime of the longest frame of this type."""
        return airtime_us(self.lengths[kind], self.mbits)

    def cost_us(self, act, count=1):
        """Return the airtime that `act()` uses, divided by `count`."""
        self.lengths.clear()
        before_us = self.busy_us()
        act()
        return (self.busy_us() - before_us) / count

    def settled(self):
        """Run until there is a leader and all logs are equal."""
        world = self.world
        self.wait(lambda: world.leader() and world.checks.all_equal())

    def leader(self) -> int:
        """Return the id of the leader, which must exist."""
        leader = self.world.leader()
        assert leader is not None
        return leader

    def rested(self):
        """Run until all nodes have erased the flash sectors that they need next."""
        self.wait(self.world.is_quiescent)

    def tire(self):
        """Simulate a long load: no node has an erased flash sector left."""
        for node in self.world.alive():
            storage = node.running.journal.storage
            for sector in range(storage.sectors):
                if storage._uses[sector] == ring_storage._READY:
                    storage._use(sector, ring_storage._DIRTY)

    def wait(self, predicate):
        """Run until `predicate()` is true. Raises RuntimeError on a timeout."""
        if not self.world.run_until_true(predicate, _LIMIT_MS):
            raise RuntimeError("the simulated nodes took too long")

    def busy_us(self):
        """Return the total time for which the channel was busy. A collision counts once."""
        return sum(channel["busy_us"] for channel in self.world.air.stats()["channels"].values())

    def warm_up(self):
        """Write once from each node, so that later measurements exclude opening a session."""
        for node_id in self.world.nodes:
            self.write(node_id)

    def fill(self, strings):
        """Write this many strings of 128 bytes to the store."""
        for number in range(strings):
            self.write(self.world.leader(), set_command("text %d" % number, "x" * VALUE_MAX_BYTES))

    def write(self, node_id, command=None):
        """Propose `command` (by default any write) at a node until it is committed, and return the
        Proposal.
        """
        while True:
            self._written += 1
            usual = set_command(self._written % 5, self._written)
            asked = self.world.propose(node_id, command or usual)
            self.wait(lambda asked=asked: asked.code is not None)
            if asked.code == COMMITTED:
                return asked
            self.wait(self.world.leader)

    def flood(self, rate, seconds):
        """Propose `rate` writes per second, round-robin over the nodes, without waiting for
        results. Return the Proposals.
        """
        asked = []
        nodes = list(self.world.nodes)
        for number in range(int(rate * seconds)):
            self._written += 1
            node_id = nodes[number % len(nodes)]
            asked.append(self.world.propose(node_id, set_command(self._written % 5, self._written)))
            self.world.run(1000 / rate)
        return asked

    def proposers(self, count):
        """Return `count` node ids, alternating between the leader and a follower."""
        followers = 0
        for number in range(count):
            leader = self.world.leader()
            others = [node_id for node_id in self.world.nodes if node_id != leader]
            if number % 2 == 0 or not others:
                yield leader or others[0]
            else:
                yield others[followers % len(others)]
                followers += 1
