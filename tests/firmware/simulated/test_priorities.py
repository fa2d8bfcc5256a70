"""Under overload, lock renewals come first, then reads and writes, and bulk work last."""

from functools import partial

import pytest

from raftnow.firmware.frame_types import ADMIN_REQUEST
from raftnow.firmware.node.pacing import Pacing
from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.wire.framing import TYPE_AT
from raftnow.raft.wire.message import COMMITTED, INDETERMINATE
from raftnow.tools.sim.observer import Proposal
from raftnow.tools.sim.workloads.holders import Holder
from tests.rigs.bench.cluster import BenchCluster
from tests.rigs.fuzz import campaign
from tests.rigs.fuzz.overload_runs import Overload
from tests.support.worlds import settled_world


def keep_reading(cluster: BenchCluster, node_id: int, tasks: int) -> list[int]:
    """Start tasks that read without a pause for 5 s. Return a list that collects their results."""
    world = cluster.world
    codes = []
    replica = world.nodes[node_id].running.replica
    end_ms = world.now_ms + 5000

    def on_result(code):
        codes.append(code)
        world.at(world.now_us, start_read, None)

    def start_read(_):
        if world.now_ms < end_ms:
            world.nodes[node_id].call(lambda driver: replica.read(on_result))

    for _ in range(tasks):
        start_read(None)
    return codes


@pytest.mark.parametrize(
    ("nodes", "on_leader", "on_followers"),
    [(3, 8, 0), (3, 0, 8), (5, 4, 4), pytest.param(15, 1, 1, marks=pytest.mark.slow)],
)
@pytest.mark.costly(fast_cases=1)
def test_busy_readers_cause_no_lost_lock_and_no_failed_write(nodes, on_leader, on_followers):
    cluster = BenchCluster(nodes)
    world = cluster.world
    node_id = cluster.followers()[0]
    # This holder keeps its lock for the whole test, and writes nothing.
    holder = Holder(world, world.nodes[node_id], ttls_ms=(2000,))
    holder.hold_mean_s = 1e6
    holder.write_share = 0
    cluster.wait(lambda: holder.token)  # it has a token only while it holds the lock

    results = [keep_reading(cluster, cluster.leader(), tasks=on_leader)]
    results += [keep_reading(cluster, other, tasks=on_followers) for other in cluster.followers()]
    for _ in range(4):
        world.run(600)
        assert cluster.try_write(cluster.followers()[1]).code == COMMITTED

    assert holder.token
    assert not world.checks.counts["locks lost"]
    assert set().union(*results) == {COMMITTED}


def overload_cluster() -> tuple[BenchCluster, int]:
    """Let 20 nodes write and read nonstop. Return (cluster, number of calls served)."""
    cluster = BenchCluster(20, voters=7)
    reads = [keep_reading(cluster, node_id, tasks=1) for node_id in cluster.world.nodes]
    writes = cluster.keep_writing(list(cluster.world.nodes), tasks=1, seconds=5)
    return cluster, sum(writes) + sum(codes.count(COMMITTED) for codes in reads)


@pytest.mark.slow
def test_overloaded_leader_paces_its_followers_until_the_load_has_passed(monkeypatch):
    cluster, served = overload_cluster()

    # During an overload, the leader sends admin requests that tell the followers to slow down. Once
    # the load is gone, it must stop sending them.
    cluster.world.run(7000)
    assert not any(frame[TYPE_AT] == ADMIN_REQUEST for frame in list(cluster.world.sent)[-100:])

    # Repeat the run with a leader that does not notice the overload.
    monkeypatch.setattr(Pacing, "note_late_request", lambda *_: None)
    _, served_without_pacing = overload_cluster()
    assert served > 1.2 * served_without_pacing  # Four seeds give 1.28 to 1.34.


@pytest.mark.slow
@pytest.mark.parametrize("seed", [18880042, 18880046])
def test_overloaded_cluster_keeps_its_lock_and_its_returning_nodes_catch_up(seed):
    result = campaign.run(seed, nodes=20, seconds=30, profile="load")

    assert {"writers", "long_values", "excess", "outages"} <= set(result["faults"])
    assert result["ok"], result["violation"]


@pytest.mark.slow
def test_only_the_first_write_after_a_restart_may_time_out_among_20_nodes(monkeypatch):
    run = partial(campaign.run, 19100064, nodes=20, seconds=30, profile="load")
    result = run()
    assert result["ok"], result["violation"]

    write = Overload._write

    def time_out_after_a_restart(self, node):
        if node.boots == 1:
            return write(self, node)
        return Proposal(node.id, b"", node.world.now_us, code=INDETERMINATE)

    monkeypatch.setattr(Overload, "_write", time_out_after_a_restart)
    assert run()["violation"]["property"] == "service"


@pytest.mark.parametrize("sizes", [(100,), (100, 100, 1)])
@pytest.mark.costly(fast_cases=1)
def test_entries_that_reach_nobody_are_not_retransmitted_without_a_pause(sizes):
    """A rejection must not cause a retransmission that causes another rejection.

    That loop would exceed the airtime limit, and the world's checks would raise.
    """
    world = settled_world(1)
    leader = world.leader()
    # Short frames, such as heartbeats, arrive. Long frames do not.
    world.air.reach = lambda frame, stations: stations if frame.length < 120 else []

    writes = [world.propose(leader, set_command(n, "x" * size)) for n, size in enumerate(sizes)]
    world.run(3000)
    world.air.reach = None  # all frames arrive again

    assert world.run_until_true(lambda: len(world.stores()[leader]) == len(writes), 200)
