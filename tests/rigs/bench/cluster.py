"""The cluster of the benchmarks, and their statistics."""

from collections.abc import Sequence
from itertools import pairwise
from statistics import median, quantiles

from raftnow.firmware.store.kvstore import set_command
from raftnow.firmware.store.results import FULL
from raftnow.raft.wire.framing import TYPE_AT
from raftnow.raft.wire.message import APPEND, COMMITTED
from raftnow.tools.sim.observer import Proposal
from raftnow.tools.sim.workloads.timed_cluster import KEY, VALUE, TimedCluster

_KEYS_MAX = 1000


class BenchCluster(TimedCluster):
    """Adds the loads and measurements that the self-test does not need."""

    def record_heartbeats(self) -> list[int]:
        """Start to record the time of each heartbeat, in µs. Return the growing list."""
        beats_us = []

        def record(frame: bytes) -> None:
            if frame[TYPE_AT] == APPEND:
                beats_us.append(self.world.now_us)

        self.world.add_listener(record)
        return beats_us

    def load(self, node_id: int, time_ms: float) -> float:
        """Run for `time_ms`, and return the node's processor load in that time, from 0 to 1."""
        processor = self.world.nodes[node_id].processor
        assert processor is not None
        before_us = processor.busy_us
        self.world.run(time_ms)
        return (processor.busy_us - before_us) / (1000 * time_ms)

    def busy_us(self) -> int:
        """Return the total time for which the channel was busy. A collision counts once."""
        return sum(self.world.air.busy_us().values())

    def fill_up(self, at_once: int = 1) -> int:
        """Fill the store with integers under ten-character keys. Return how many keys fit.

        The keys are written in batches of `at_once`.
        """
        keys = 0
        writer = next((n for n in self.followers() if self.world.nodes[n].alive), self.leader())
        while keys < _KEYS_MAX:
            commands = [set_command(KEY % (keys + n), VALUE) for n in range(at_once)]
            codes = [proposal.code for proposal in self.try_writes(writer, commands)]
            # Count the keys up to the first failed write. The next batch begins at that key.
            for code in codes:
                if code != COMMITTED:
                    break
                keys += 1
            if FULL in codes:
                break
        return keys

    def flood(self, rate: float, seconds: float) -> list[Proposal]:
        """Propose `rate` writes per second, round-robin over the nodes, without waiting for
        results. Return the Proposals.
        """
        proposals = []
        nodes = list(self.world.nodes)
        for number in range(int(rate * seconds)):
            proposals.append(self.propose(nodes[number % len(nodes)]))
            self.world.run(1000 / rate)
        return proposals


def longest_gap_ms(times_us: Sequence[int]) -> int:
    """Return the longest time between two successive `times_us`."""
    return round(max(later - earlier for earlier, later in pairwise(times_us)) / 1000)


def median_and_p99(prefix: str, times_ms: Sequence[float]) -> dict[str, float]:
    """Return the median and p99 of `times_ms` as table columns."""
    p99 = quantiles(times_ms, n=100, method="inclusive")[98]
    return {prefix + "_median": round(median(times_ms), 1), prefix + "_p99": round(p99, 1)}
