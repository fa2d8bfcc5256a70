"""Small runs of the benchmarks, and the guarantees that they measure."""

import json
import math
import shutil
import sys
from pathlib import Path

import pytest
from typer.testing import CliRunner

from raftnow.firmware.config.values import FAR, FARTHEST
from raftnow.firmware.store.encoding import VALUE_MAX_BYTES
from raftnow.firmware.store.kvstore import set_command
from raftnow.host_ui.client.errors import UserError
from raftnow.raft.snapshot import BURST
from raftnow.raft.wire.configuration import NODES_MAX, VOTERS_MAX
from raftnow.raft.wire.framing import SNAPSHOT_DATA_MAX, TYPE_AT
from raftnow.raft.wire.message import APPEND, SNAPSHOT
from raftnow.tools.sim.workloads.bench_cluster import BenchCluster
from tests.rigs import __main__ as rigs
from tests.rigs.bench import (
    benchmarks,
    catching_up,
    chip,
    housekeeping,
    locks,
    neighbours,
    plots,
    relay,
    report,
)
from tests.rigs.docs import tables
from tests.rigs.ram import measure
from tests.support.portable.testbed import Testbed

# Arguments for a minimal run of each benchmark that has no test of its own below.
SMALL_RUNS = {
    "airtime": {"writes": 2, "nodes": (3,), "losses": (0.2,)},
    "failover": {"deaths": 2, "nodes": 3, "losses": (0.05,)},
    "full_store": {"minutes": 0.02, "nodes": 3},
    "lock_failover": {"deaths": 1, "nodes": (3,), "losses": (0.0,)},
}


@pytest.mark.slow
@pytest.mark.parametrize("name", SMALL_RUNS)
def test_benchmark_runs_and_saves_its_rows(name, tmp_path):
    assert report.bench([name], tmp_path, **SMALL_RUNS[name])["ok"]
    assert json.loads((tmp_path / (name + ".json")).read_text())


@pytest.mark.slow
@pytest.mark.needs("qt")
def test_viewer_benchmark_finds_the_view_caught_up(qapp, monkeypatch):
    monkeypatch.setattr("tests.rigs.bench.viewer_cost.IDLE_S", 2)
    monkeypatch.setattr("tests.rigs.bench.viewer_cost.BUSY_S", 10)

    rows = report.viewer_cost(minutes=0.2)

    assert [row["lag_ms"] for row in rows] == [500] * 3


@pytest.mark.slow
def test_app_push_and_crash_log_do_not_silence_a_busy_leader():
    for row in housekeeping.file_writes(times=4, nodes=3):
        longest_heartbeat_gap_ms = row["longest_gap"]
        assert 50 < longest_heartbeat_gap_ms <= 130, row
        assert not row["elections"], row


@pytest.mark.slow
def test_no_lock_is_lost_to_readers_a_push_and_a_missing_router():
    (row,) = housekeeping.router_off(minutes=0.25)

    # The first two assertions show that the disturbances did happen.
    assert row["probes"] > 2, row
    assert row["reads"] > 500, row
    assert (row["locks_lost"], row["elections"]) == (0, 0)


@pytest.mark.costly
def test_sleeping_node_commits_within_2_s_of_waking_even_after_a_channel_change():
    # The rows differ in what happened while the node slept: nothing, writes or a channel change.
    quiet, behind, moved = housekeeping.wake_up(wakes=2, voters=3)
    assert quiet["commit_median"] < behind["commit_median"] < moved["commit_median"] < 2000


@pytest.mark.slow
def test_node_fetches_an_app_while_all_others_write_without_a_pause():
    cluster = BenchCluster(5)
    world = cluster.world
    # One follower is down during the push, so it misses the app.
    absent = cluster.followers()[0]
    world.crash(absent)
    bundle = b"app 8000\n" + bytes(8000)
    world.admin.push(bundle)
    world.run(1000)

    # That follower returns, and must download the app while the other nodes keep the radio busy.
    world.restart(absent)
    apps = world.nodes[absent].apps
    writers = list(set(world.nodes) - {absent})
    # `running_app` is 0 until the follower starts the app.
    cluster.keep_writing(writers, tasks=8, seconds=15, until=lambda: apps.running_app > 0)

    assert apps.running_app
    assert len(world.checks.leaders) == 1, "the download must not cause an election"


@pytest.mark.costly
def test_concurrent_tasks_commit_more_writes():
    one_task, eight_tasks = chip.throughput(tasks=(1, 8), seconds=1, nodes=3)

    assert 0 < one_task["committed"] < eight_tasks["committed"]
    assert eight_tasks["airtime_share"] <= 1
    assert 0 <= one_task["fairness"] <= 1


@pytest.mark.slow
def test_largest_cluster_keeps_the_leader_that_it_elects_at_power_up():
    """Regression: votes, HELLOs and acks overloaded the nodes, which then sent even more."""
    (row,) = chip.power_up(starts=1, sizes=[(NODES_MAX, VOTERS_MAX)])

    assert row["elections"] == 0
    assert row["deposed"] <= 1
    assert row["first_leader"] < 2000, "a leader must be elected within 2000 ms"
    assert row["gathered"] < 15, "all nodes must have joined within 15 s"


@pytest.mark.slow
def test_largest_cluster_settles_after_each_failover():
    """Regression: learners that had missed an entry flooded the new leader with acks."""
    cluster = BenchCluster(NODES_MAX, voters=VOTERS_MAX, mhz=160)
    world = cluster.world
    for _ in range(2):
        # A restart makes the nodes forget their peers, so the new leader must verify all of them.
        for node_id in world.nodes:
            world.crash(node_id)
            world.restart(node_id)
        cluster.wait_until_settled()
        world.run(2000)

        dead = cluster.leader()
        elections_before = len(world.checks.leaders)
        world.crash(dead)
        world.run(3000)

        # One election was enough, every survivor has caught up, and nobody has resorted to a relay.
        assert {node.raft.applied_index for node in world.alive()} == {len(world.checks.committed)}
        assert not world.relays()
        assert len(world.checks.leaders) == elections_before + 1
        world.restart(dead)


@pytest.mark.costly
def test_writes_continue_during_a_leadership_transfer():
    (row,) = benchmarks.hand_over(times=10, nodes=5, losses=(0.0,))

    # Compare the latency of a write during a transfer ("leaves") and without one ("stays").
    added_latency_ms = row["leaves_median"] - row["stays_median"]
    assert 0 < added_latency_ms < 150, "the transfer must not cost an election timeout"


def calls_per_write(writes):
    """Return the function calls per write, when a single node makes `writes` concurrent writes."""
    testbed = Testbed(1)
    testbed.boot(1)
    testbed.run(1000)
    replica = testbed[1].driver.replica
    called = []
    answered = []

    def count_call(frame, event, _):
        # Skip the calls inside the host's AES code. A board has AES built in, so it does not make
        # them. A cache also makes the number of AES calls vary.
        if event == "call" and "_cryptolib" not in frame.f_code.co_filename:
            called.append(1)

    # The first round opens the session, and is not counted.
    for count in (1, writes):
        called.clear()
        answered.clear()
        sys.setprofile(count_call)
        for value in range(count):
            replica.propose(set_command(0, value), lambda *result: answered.append(result))
        while len(answered) < count:
            testbed.run(testbed.step_ms)
        sys.setprofile(None)
    return len(called) / writes


def test_concurrent_writes_are_cheaper_than_single_ones():
    """Regression: each write scanned all pending writes, and had a log entry of its own."""
    assert calls_per_write(32) < calls_per_write(16) < 50


@pytest.mark.costly
def test_two_nodes_share_the_chunks_of_a_snapshot():
    """The leader sends each chunk about once, and not once for each node that needs it."""
    cluster = BenchCluster(5)
    # Fill the store, so that its snapshot has many chunks.
    for number in range(30):
        cluster.write(cluster.leader(), set_command(f"text {number}", "x" * VALUE_MAX_BYTES))

    # Two followers miss so many writes that they need a snapshot.
    lagging = [node_id for node_id in cluster.world.nodes if node_id != cluster.world.leader()][:2]
    for node_id in lagging:
        cluster.world.crash(node_id)
    for _ in range(100):
        cluster.write(cluster.world.leader())

    leader = cluster.world.nodes[cluster.world.leader()].raft
    chunks = math.ceil(leader.pack_snapshot().size / SNAPSHOT_DATA_MAX)
    frames = []
    cluster.world.add_listener(lambda frame: frames.append((frame[TYPE_AT], len(frame))))

    for node_id in lagging:
        cluster.world.restart(node_id)
    cluster.wait_until_settled()
    # Wait for the last acks, which follow the flash writes.
    cluster.world.run(500)

    kinds = [kind for kind, _ in frames]
    repeated_chunks = kinds.count(SNAPSHOT) - chunks
    # One of the nodes may miss the first burst, because it is still in its handshake.
    assert 0 <= repeated_chunks <= BURST + len(lagging)

    # The missed writes arrive in the snapshot, so only a few frames are filled with log entries.
    long_appends = [size for kind, size in frames if kind == APPEND and size > 100]
    assert len(long_appends) <= 3 * len(lagging)


@pytest.mark.slow
def test_chain_of_five_nodes_needs_relaying_and_a_dead_relay_node_is_replaced():
    chain, dense = relay.relaying(starts=2, topologies=("5 in a row", "5, two to each side"))

    # Each cluster is started twice. "served" counts the starts after which every node could write.
    # "unrelayed" is the same count without relaying.
    assert chain["served"] == dense["served"] == 2
    assert chain["unrelayed"] == 0

    # Times in ms.
    assert chain["one_relay"] > 0
    assert chain["direct"] > 0
    assert dense["relay_dies"] > dense["one_relay"]


@pytest.mark.slow
def test_lock_survives_the_death_of_the_leader_but_not_a_partition():
    (row,) = locks.lock_retention(minutes=0.05, deaths=2, losses=(0.0,))
    assert row["lost_idle"] == row["lost_in_deaths"] == 0

    cluster = locks.Contest(3, 0.0)
    cluster.wait(cluster.holder)
    # From now on, every frame is lost.
    cluster.world.links.lose(1)
    cluster.world.run(cluster.ttl_ms)
    assert cluster.locks_lost() == 1


def test_results_reach_the_page_the_readme_and_reproducible_plots(tmp_path):
    # Every benchmark gets the same made-up row, whose value 777 is easy to find in the output.
    columns = [column for plot in plots.PLOTS.values() for column in plot.columns]
    row = dict.fromkeys(columns, 777) | {"nodes": 5, "loss": 0.05, "tasks": 1, "ttl_ms": 2000}
    row |= {"flash_mhz": 40, "failover": 777, "clusters": 777, "borne": True}

    for name in report.BENCHMARKS:
        (tmp_path / (name + ".json")).write_text(json.dumps([row]))
    page = Path(shutil.copy(tables.BENCHMARKS, tmp_path))
    readme = Path(shutil.copy(tables.README, tmp_path))
    guide = Path(shutil.copy(report.HOME_ASSISTANT, tmp_path))

    report.write_documents(tmp_path, page, readme, guide)

    assert "| 777 writes/s |" in readme.read_text()
    assert "777 clusters of 5 nodes" in guide.read_text()
    assert "](plots/latency.svg)" in page.read_text()
    drawn = (tmp_path / "plots" / "latency.svg").read_text(encoding="utf-8")
    assert drawn == plots.draw(plots.PLOTS["latency"], [row])
    assert "777" in drawn
    assert "<!--" not in drawn
    assert "<script" not in drawn

    # The documents are not updated if the results of any benchmark are missing.
    (tmp_path / "jam.json").unlink()
    with pytest.raises(UserError, match='not updated: first run .make bench NAME="jam"'):
        report.write_documents(tmp_path, page, readme, guide)


@pytest.mark.costly
def test_neighbouring_cluster_takes_some_processor_time():
    alone, shared = neighbours.shared_channel(nodes=(3,), clusters_max=2, seconds=3)

    # A foreign frame is dropped by its header, so it costs far less than one of the node's own.
    assert 1 < shared["load"] / alone["load"] < 1.4
    assert shared["borne"]


def test_a_jammed_channel_loses_no_committed_writes():
    (row,) = benchmarks.jam(runs=2, nodes=3, seconds=1)

    assert row["lost"] == 0
    assert row["committed"] > 0
    assert row["leader_p99"] < 2000


@pytest.mark.slow
def test_writes_stay_within_the_airtime_limit():
    """The limit, which is 30% by default, holds at any offered load."""
    # A burst may use one extra second's airtime, so a run of 4 s may use the airtime of 5 s.
    burst_factor = 5 / 4
    (row,) = chip.throughput(tasks=(32,), seconds=4, nodes=5)
    tolerance = 0.02
    assert row["airtime_share"] < 0.30 * burst_factor + tolerance
    assert row["elections"] == 0

    # The limit also holds in two slow clusters. In the first, all nodes send at 1 Mbit/s (FAR).
    # In the second, only nodes 1 to 4 do, as an ESP32-C6 would. Node 5 sends faster, and wrongly
    # assumes that the others do too.
    slow_tolerance = 0.06
    for limit_percent, settings in ((10, {"rate": FAR}), (30, {"slow": (1, 2, 3, 4)})):
        cluster = BenchCluster(5, airtime_percent=limit_percent, **settings)
        cluster.warm_up()
        cluster.world.run(2000)
        before_us = cluster.busy_us()
        cluster.flood(rate=400, seconds=4)
        used_share = (cluster.busy_us() - before_us) / 4e6
        assert used_share < limit_percent / 100 * burst_factor + slow_tolerance


@pytest.mark.costly
def test_reads_stay_within_the_airtime_limit():
    cluster = BenchCluster(5, rate=FARTHEST)

    def read_every_40_ms(seconds):
        """Let the five nodes take turns to read."""
        for number in range(seconds * 1000 // 40):
            node_id = number % 5 + 1
            cluster.world.read(node_id)
            cluster.world.run(40)

    # The first seconds are not measured, because a burst may exceed the limit.
    read_every_40_ms(seconds=3)
    before_us = cluster.busy_us()
    read_every_40_ms(seconds=6)

    used_share = (cluster.busy_us() - before_us) / 6e6
    assert used_share < 0.33, "the default limit is 30%"


@pytest.mark.parametrize("lost, not_zero", [(0, []), (1, ["jam: lost"])])
def test_lost_write_fails_the_benchmarks(tmp_path, monkeypatch, lost, not_zero):
    """The result's "not_zero" lists the columns that must be 0 but are not."""
    monkeypatch.setitem(report.BENCHMARKS, "jam", lambda: [{"committed": 9, "lost": lost}])
    assert report.bench(["jam"], tmp_path) == {"ok": not lost, "not_zero": not_zero}


@pytest.mark.costly
def test_node_that_does_not_catch_up_in_time_fails_the_benchmark(monkeypatch):
    monkeypatch.setattr(catching_up, "_LIMIT_S", 0.3)
    with pytest.raises(RuntimeError, match="has not caught up"):
        catching_up.loaded_catch_up(repeats=1, tasks=1)


@pytest.mark.parametrize(
    "options, names",
    [([], measure.NAMES), (["--name", "node", "--name", "wifi"], ("node", "wifi"))],
)
def test_ram_command_runs_each_named_measurement_or_else_all(monkeypatch, options, names):
    monkeypatch.setattr(measure, "measure", lambda _, chosen: {"ok": True, "names": chosen})

    result = CliRunner().invoke(rigs.group, ["ram", *options])

    assert json.loads(result.stdout)["names"] == list(names)
