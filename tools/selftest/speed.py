"""Latency, throughput and failover, beside those of the timing model for the same cluster."""

import functools
from statistics import median
from typing import Any, NamedTuple

from raftnow.client.operations.faults import PAUSE_MAX_MS, Fault, FaultInjector
from raftnow.tools.selftest.harness import Harness
from raftnow.tools.selftest.on_board.raftnow_selftest import WRITERS
from raftnow.tools.selftest.results import NO_ROOM, Metric, left_out
from raftnow.tools.sim.timing.chips import Chip
from raftnow.tools.sim.workloads.timed_cluster import TimedCluster

_NO_ANSWER = "the test's app has not answered"
_WRITES = 20  # for one task, because its results must fit into a value
_WRITE_S = 0.2  # with its pause
_ANSWER_S = 30
_MODEL_WRITES = 40
_MODEL_S = 2
_MODEL_DEATHS = 7
_THROUGHPUT = "throughput"
_FAILOVER = "new leader after a failure, median"


class Latencies(NamedTuple):
    """The ms from an app's call of `set` until it returns."""

    leader: list[float]
    follower: list[float]


class Prediction(NamedTuple):
    """The measurements of a simulated cluster that loses no frames."""

    latencies: Latencies
    writes_per_s: float
    failover_ms: float | None


@functools.cache
def predict(chips: tuple[Chip, ...], voters: int, **settings: Any) -> Prediction:
    """Simulate what the following functions measure, as `make bench` does but more briefly.

    There is a node for each of the `chips`, and the first ones are the `voters`.
    """
    own_chips = dict(enumerate(chips, start=1))
    cluster = TimedCluster(len(chips), own_chips=own_chips, voters=voters, **settings)
    world = cluster.world
    cluster.warm_up()
    latencies = Latencies([], [])
    for node in cluster.proposers(_MODEL_WRITES):
        times_ms = latencies.leader if node == world.leader() else latencies.follower
        times_ms.append(cluster.write(node).took_ms or 0)
        world.run(100 + world.random.randrange(100))

    deaths = [cluster.replace_leader() for _ in range(_MODEL_DEATHS if voters >= 3 else 0)]
    failover_ms = median(death.until_leader_ms for death in deaths) if deaths else None
    cluster.warm_up()
    commits = cluster.keep_writing(list(world.nodes), WRITERS, _MODEL_S)
    return Prediction(latencies, sum(commits) / _MODEL_S, failover_ms)


def measure_latencies(harness: Harness, rounds: int) -> Latencies:
    """In each round, let the leader write, and then one of the followers."""
    latencies = Latencies([], [])
    if not harness.may_write:
        return latencies
    harness.announce("timing writes")
    for number in range(rounds):
        leader = harness.leader()
        followers = [node for node in harness.nodes if node != leader]
        if leader in harness.nodes:
            latencies.leader.extend(_time_writes(harness, leader, leader))
        if followers:
            follower = followers[number % len(followers)]
            latencies.follower.extend(_time_writes(harness, follower, leader))
    return latencies


def _time_writes(harness: Harness, node: int, leader: int) -> list[int]:
    harness.boards.avoid({node, leader})  # The link costs its node time.
    harness.post([node], "latency", _WRITES)
    harness.wait(_WRITES * _WRITE_S)
    return harness.results(node, _ANSWER_S) or []


def latency_rows(harness: Harness, measured: Latencies, model: Latencies) -> list[Metric]:
    rows = []
    for who, times_ms, model_ms in zip(("the leader", "a follower"), measured, model, strict=True):
        check = f"write at {who}, median"
        if times_ms:
            value = f"{median(times_ms):.0f} ms (worst of {len(times_ms)}: {max(times_ms)} ms)"
            rows.append(Metric(check, value, f"{median(model_ms):.0f} ms" if model_ms else ""))
        elif not model_ms:
            rows.append(left_out(check, "the test has only one node"))
        else:
            why = f"{_NO_ANSWER}, or does not run there"  # The leader may be left out.
            rows.append(left_out(check, why if harness.may_write else NO_ROOM))
    return rows


def measure_throughput(harness: Harness, seconds: int, model: Prediction) -> Metric:
    """Let all nodes write without a pause."""
    if not harness.may_write:
        return left_out(_THROUGHPUT, NO_ROOM)
    harness.boards.avoid({harness.leader()})
    harness.post(harness.nodes, "throughput", seconds)
    harness.wait(seconds)
    results = [harness.results(node, _ANSWER_S) for node in harness.nodes]
    if None in results:
        return left_out(_THROUGHPUT, _NO_ANSWER)
    rate = sum(sum(commits or ()) for commits in results) / seconds
    return Metric(_THROUGHPUT, f"{rate:.0f} writes/s", f"{model.writes_per_s:.0f} writes/s")


def measure_failover(harness: Harness, times: int, model: Prediction) -> Metric:
    """Freeze the leader, and time the gap in the heartbeats. To the others, it has died."""
    if why := harness.why_no_voter_may_fail():
        return left_out(_FAILOVER, why)
    harness.announce("freezing the leader")
    observer = harness.observer
    pause_ms = min(harness.settings.quorum_ms, PAUSE_MAX_MS)
    gaps_ms = []
    for _ in range(2 * times):  # Some attempts fail if the radio loses many frames.
        if len(gaps_ms) == times:
            break
        with observer.disturbance("the leader freezes"):
            leader = harness.leader()
            if not harness.boards.avoid({leader}):
                # The only cable leads to the leader, so the host would miss the election.
                leader = harness.lead_among(set(harness.nodes) - {leader})
            if leader is None:
                continue
            harness.wait(harness.random.uniform(0.3, 0.6))
            known = len(observer.leaderless_ms)
            fault = Fault("pause", ((leader,),), pause_ms)
            harness.finish(*FaultInjector(harness.link.client).do(fault, harness.link.now_ms()))
            harness.wait(pause_ms / 1000)
            gaps_ms += observer.leaderless_ms[known : known + 1]
            harness.recover()

    if not gaps_ms:
        return left_out(_FAILOVER, "the leader could not be frozen")
    value = f"{median(gaps_ms):.0f} ms (worst of {len(gaps_ms)}: {max(gaps_ms)} ms)"
    return Metric(_FAILOVER, value, f"{model.failover_ms:.0f} ms")
