"""The benchmarks of relaying, with distances, hidden nodes and collisions."""

from collections.abc import Sequence
from statistics import median
from typing import NamedTuple

from raftnow.raft.wire.message import COMMITTED
from tests.rigs.bench.cluster import BenchCluster

# After power-up, every node has `_START_MS` to become able to write.
_START_MS = 5000
# The number of writes that are timed on each follower after each power-up.
_WRITES = 3
_WEAK_LOSS = 0.5


class Topology(NamedTuple):
    """Nodes in a row. A frame reaches 288 m, and carrier sense 117 m.

    Attributes:
        has_spare: Whether a far node is in range of more than one possible relay node.
        has_weak_link: Whether the link between the first leader and one follower is lossy.
    """

    nodes: int
    apart_m: float
    has_spare: bool = False
    has_weak_link: bool = False


TOPOLOGIES = {
    "5, all in range": Topology(5, 2),
    "3 in a row": Topology(3, 200),
    "5, two to each side": Topology(5, 110, has_spare=True),
    "5, the ends miss each other": Topology(5, 90, has_spare=True),
    "5 in a row": Topology(5, 200),
    "8, one link loses 50 %": Topology(8, 2, has_spare=True, has_weak_link=True),
}


class RowCluster(BenchCluster):
    """A cluster in the given `topology`, five seconds after power-up. It may have no leader."""

    def __init__(self, topology: Topology, seed: int, relay: bool) -> None:
        self._topology = topology
        super().__init__(topology.nodes, seed=seed, relay=relay)

    def _place_nodes(self, nodes: int) -> None:
        for node_id in self.world.nodes:
            self.world.links.place(node_id, node_id * self._topology.apart_m, 0)

    def _power_up(self) -> None:
        """Run until `_START_MS`. If the topology says so, make one link to the leader lossy."""
        world = self.world
        if self._topology.has_weak_link:
            self.wait(world.leader)
            weak = world.random.choice(self.followers())
            ends = world.nodes[self.leader()].mac, world.nodes[weak].mac
            world.air.set_loss(_WEAK_LOSS, *ends)
            world.air.set_loss(_WEAK_LOSS, *reversed(ends))
        world.run_until(_START_MS)

    def serves_all(self) -> bool:
        """Return True if one write from each node commits."""
        return all(self.try_write(node_id).code == COMMITTED for node_id in self.world.nodes)

    def relays_between(self, node_id: int) -> int:
        """Return the number of relay nodes between a node and the leader."""
        relays = self.world.relays()
        count = 0
        # `relays` maps each relayed node to its relay node. Follow that chain towards the leader.
        while node_id in relays:
            node_id = relays.pop(node_id)
            count += 1
        return count

    def time_writes(self, times_ms: list[list[float]]) -> None:
        """Measure `_WRITES` writes from each follower.

        The latency of a write that passes through n relay nodes is appended to `times_ms[n]`.
        """
        for node_id in self.followers() * _WRITES:
            self.world.run(100 + self.world.random.randrange(100))
            hops = self.relays_between(node_id)
            took_ms = self.try_write(node_id).took_ms
            assert took_ms is not None
            times_ms[hops].append(took_ms)

    def kill_relay(self) -> float:
        """Cut a relay node's power, and return the recovery time in ms.

        Recovery is complete when every node that used this relay has committed a write.
        """
        relays = self.world.relays()
        dead_relay = min(relays.values())
        self.world.crash(dead_relay)
        died_ms = self.world.now_ms
        for node_id, relay_id in relays.items():
            if relay_id == dead_relay:
                self.write(node_id)
        return self.world.now_ms - died_ms


def relaying(starts: int = 20, topologies: Sequence[str] = tuple(TOPOLOGIES)) -> list[dict]:
    """Whether nodes out of the leader's range can write, and how fast. The nodes stand in a row.

    Each topology is run `starts` times, from power-up. A run succeeds if every node can commit a
    write five seconds after power-up.

    - `served` counts the runs that succeeded.
    - `relayed` counts the successful runs in which a relay node had to forward frames.
    - `unrelayed` counts the runs that succeeded in a second series, with relaying switched off.

    The other columns are median times in ms. They cover only the runs that needed a relay node:

    - `direct`, `one_relay`, `two_relays`: a follower's write through zero, one or two relay nodes.
    - `relay_dies`: from the death of a relay node until the nodes that it served have written
      again. This is measured only where another node can take over the relaying.
    """
    return [_measure(name, range(1, starts + 1)) for name in topologies]


def _measure(name: str, seeds: range) -> dict:
    """Return the row of the benchmark `relaying` for the topology `name`."""
    topology = TOPOLOGIES[name]
    served = 0  # the runs in which all nodes are served
    relayed = 0  # those of them that use a relay node
    # `writes_ms[n]` collects the latencies of the writes that pass through n relay nodes.
    writes_ms = [[] for _ in range(topology.nodes)]
    recoveries_ms = []
    for seed in seeds:
        cluster = RowCluster(topology, seed, relay=True)
        if not cluster.serves_all():
            continue
        served += 1
        if cluster.world.relays():
            relayed += 1
            cluster.time_writes(writes_ms)
        # Ask for the relays again, because routes may have changed during the writes.
        if cluster.world.relays() and topology.has_spare:
            recoveries_ms.append(cluster.kill_relay())

    # For comparison, find the seeds with which all nodes are served even if relaying is off.
    unrelayed = [seed for seed in seeds if RowCluster(topology, seed, relay=False).serves_all()]
    return {
        "topology": name,
        "starts": len(seeds),
        "unrelayed": len(unrelayed),
        "served": served,
        "relayed": relayed,
        "direct": _median_cell(writes_ms[0]),
        "one_relay": _median_cell(writes_ms[1]),
        "two_relays": _median_cell(writes_ms[2]),
        "relay_dies": _median_cell(recoveries_ms),
    }


def _median_cell(times_ms: list[float]) -> int | str:
    """Return the median as a table cell, which is empty if there are no times."""
    return round(median(times_ms)) if times_ms else ""
