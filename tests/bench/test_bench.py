"""Small runs of all benchmarks: the results are plausible, and deterministic for a seed."""

import json
import shutil
import sys
from pathlib import Path

import pytest
from rich.console import Console

from raftnow.firmware.config.values import FAR, FARTHEST
from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.membership import NODES_MAX, VOTERS_MAX
from raftnow.raft.message import APPEND, SNAPSHOT
from raftnow.raft.snapshot import BURST
from raftnow.raft.wire import SNAPSHOT_DATA_MAX
from raftnow.tools.sim.air import airtime_us
from raftnow.tools.sim.world import World
from rigs.bench import (
    benchmarks,
    button,
    chip,
    housekeeping,
    layouts,
    locks,
    plots,
    relay,
    report,
)
from rigs.bench.cluster import BenchCluster
from rigs.bench.goals import GOALS, check_goals
from rigs.docs import tables
from tests.portable.testbed import Testbed


@pytest.mark.slow
def test_airtime_is_deterministic_and_never_below_the_floor():
    result = benchmarks.airtime(6, (3, 5), (0.0, 0.2))
    assert result == benchmarks.airtime(6, (3, 5), (0.0, 0.2))
    assert [(r["nodes"], r["loss"]) for r in result["rows"]] == [
        (3, 0.0),
        (3, 0.2),
        (5, 0.0),
        (5, 0.2),
    ]
    for row in result["rows"]:
        assert row["us_per_write"] > row["floor_us"] and 0 < row["idle_share"] < 0.5
    assert result["ratio_floor"] == result["rows"][2]["ratio_floor"]


def test_a_write_is_not_faster_than_radio_and_flash():
    """A write needs at least a data frame, a write to flash, and an ack. With three nodes, a write
    at a follower needs no ack: the follower and the leader are a majority."""
    result = chip.latency(8, (3,))["rows"][0]
    least_ms = (airtime_us(60, 6) + airtime_us(40, 6)) / 1000 + 1
    assert result["leader_median"] > least_ms
    assert result["follower_median"] > least_ms
    assert 0 < result["follower_idle"] < 100


def test_lamp_follows_a_button_sooner_with_fast_flash():
    slow, fast = button.button_to_lamp(4, 3)["rows"]
    assert 20 < fast["lamp_median"] < slow["lamp_median"] < 150


@pytest.mark.slow
def test_app_push_and_crash_log_do_not_silence_a_busy_leader():
    for row in housekeeping.file_writes(4, 3)["rows"]:
        assert 50 < row["longest_gap"] <= 130 and not row["elections"], row


@pytest.mark.slow
def test_no_lock_is_lost_to_readers_a_push_and_a_missing_router():
    (row,) = housekeeping.router_off(0.25)["rows"]
    assert row["scans"] > 2 and row["reads"] > 500, row
    assert (row["locks_lost"], row["elections"]) == (0, 0)


def test_sleeping_node_commits_soon_even_if_the_cluster_has_moved():
    quiet, behind, moved = housekeeping.wake_up(2, 3)["rows"]
    assert quiet["commit_median"] < behind["commit_median"] < moved["commit_median"] < 2000


@pytest.mark.slow
def test_node_fetches_an_app_while_all_others_write_without_a_pause():
    cluster = BenchCluster(5)
    world, absent = cluster.world, cluster.followers()[0]
    world.crash(absent)
    world.push(b"app 8000\n" + bytes(8000))
    world.run(1000)
    world.restart(absent)
    apps = world.nodes[absent].apps
    cluster.keep_writing([*set(world.nodes) - {absent}], 8, 15, lambda: apps.running_app > 0)
    assert apps.running_app and len(world.checks.leaders) == 1


def test_concurrent_tasks_commit_more_writes():
    few, many = chip.throughput((1, 8), 1, 3)["rows"]
    assert 0 < few["committed"] < many["committed"]
    assert many["airtime_share"] <= 1 and 0 <= few["fairness"] <= 1


def test_failover_takes_an_election_timeout():
    (row,) = benchmarks.failover(3, 3, (0.05,))["rows"]
    assert 100 < row["leader_median"] < row["write_median"] < 5000
    assert 0 <= row["split"] <= 1 and row["deaths"] == 3


@pytest.mark.slow
def test_stall_of_the_leader_shows_as_a_heartbeat_gap(monkeypatch):
    keep_writing = BenchCluster.keep_writing

    def stall_and_write(cluster, *arguments):
        cluster.world.stall(cluster.leader(), 2000)
        return keep_writing(cluster, *arguments)

    monkeypatch.setattr(BenchCluster, "keep_writing", stall_and_write)
    (row,) = chip.full_store(0.05, 3)["rows"]
    assert row["longest_gap"] > 150 and row["elections"] > 0 and row["keys"] >= 250


@pytest.mark.slow
def test_largest_cluster_powers_up_with_one_election():
    """Regression: votes, HELLOs and acks kept all processors busy, and so caused more of them."""
    (row,) = chip.power_up(1, [(NODES_MAX, VOTERS_MAX)])["rows"]
    assert row["elections"] == 0 and row["first_leader"] < 2000 and row["gathered"] < 15


@pytest.mark.slow
def test_largest_cluster_settles_after_each_failover():
    """Regression: the acks of learners that had missed an entry overloaded the new leader."""
    cluster = BenchCluster(NODES_MAX, voters=VOTERS_MAX, mhz=160)
    world = cluster.world
    for _ in range(2):
        # A restart makes the nodes forget their peers, so the new leader must verify all of them.
        for node_id in world.nodes:
            world.crash(node_id)
            world.restart(node_id)
        cluster.settled()
        world.run(2000)
        dead, terms = cluster.leader(), len(world.checks.leaders)
        world.crash(dead)
        world.run(3000)
        assert {node.raft.applied_index for node in world.alive()} == {len(world.checks.committed)}
        assert not world.relays()
        assert len(world.checks.leaders) == terms + 1
        world.restart(dead)


def test_writes_continue_during_a_leadership_transfer():
    row = benchmarks.hand_over(10, 5, (0.0,))["rows"][0]
    assert row["stays_median"] < row["leaves_median"] < row["stays_median"] + 150, (
        "no election timeout"
    )


def calls_for(writes):
    """Return the function calls per write on a single node whose app makes this many concurrent
    `writes`.
    """
    testbed = Testbed(1)
    testbed.boot(1)
    testbed.run(1000)
    asked, called = testbed[1].driver.replica, []
    answered = []
    for count in (1, writes):  # the first one opens the session
        called.clear()
        answered.clear()
        sys.setprofile(lambda frame, event, _: called.append(1) if event == "call" else None)
        for value in range(count):
            asked.propose(set_command(0, value), lambda *result: answered.append(result))
        while len(answered) < count:
            testbed.run(testbed.step_ms)
        sys.setprofile(None)
    return len(called) / writes


def test_concurrent_writes_are_cheaper_than_single_ones():
    """Regression: each write scanned all pending writes, and had a log entry of its own."""
    assert calls_for(32) < calls_for(16) < 50


@pytest.mark.slow
def test_node_behind_the_compacted_log_receives_a_snapshot():
    near, many_near, far, many_far = benchmarks.catch_up(((3, 0), (400, 10)), 7, 1)["rows"]
    assert near["snapshots"] == many_near["snapshots"] == 0
    assert far["snapshots"] == 1 and many_far["snapshots"] == 3
    assert 0 < near["seconds"] and near["airtime_ms"] < far["airtime_ms"]


def test_two_nodes_share_the_chunks_of_a_snapshot():
    """One of them may miss the first burst, because it is still in its handshake."""
    cluster = BenchCluster(5)
    cluster.fill(30)
    off = [node_id for node_id in cluster.world.nodes if node_id != cluster.world.leader()][:2]
    for node_id in off:
        cluster.world.crash(node_id)
    for _ in range(100):
        cluster.write(cluster.world.leader())
    leader = cluster.world.nodes[cluster.world.leader()].raft
    chunks = -(-leader.pack_snapshot().size // SNAPSHOT_DATA_MAX)
    kinds = []
    cluster.world.add_listener(lambda frame: kinds.append((frame[1], len(frame) > 100)))
    for node_id in off:
        cluster.world.restart(node_id)
    cluster.settled()
    cluster.world.run(500)  # for the last acks, which follow the flash writes
    assert chunks <= sum(kind == SNAPSHOT for kind, _ in kinds) <= chunks + BURST + len(off)
    assert sum(kind == APPEND and is_long for kind, is_long in kinds) <= 3 * len(off)


@pytest.mark.slow
def test_leader_is_stable_in_fully_connected_topologies():
    near, *_, lossy = layouts.layouts(minutes=0.2)["rows"]
    assert near["changes_an_hour"] == 0 < near["acks_a_second"] and lossy["layout"].startswith("60")


@pytest.mark.slow
def test_only_relaying_serves_five_in_a_row_and_a_dead_relay_node_is_replaced():
    result = relay.relaying(2, ("5 in a row", "5, two to each side"))
    row, dense = result["rows"]
    assert result["unserved"] == row["unrelayed"] == 0
    assert 0 < row["one_relay"] and 0 < row["direct"]
    assert result["recovery_ms"] == dense["relay_dies"] > dense["one_relay"]


@pytest.mark.slow
def test_elections_are_counted_only_after_the_power_up(monkeypatch):
    def elections():
        (row,) = relay.relay_elections(0.05, 1, (relay.IN_RANGE,))["rows"]
        return row["off"], row["on"], row["on_an_hour"]

    assert elections() == (0, 0, 0)
    run = World.run

    def kill_leader_and_run(world, ms):
        world.crash(world.leader())
        run(world, ms)

    monkeypatch.setattr(World, "run", kill_leader_and_run)
    assert elections() == (1, 1, 1200)


@pytest.mark.slow
def test_next_holder_enters_after_about_one_ttl_and_later_if_the_holder_led():
    for row in locks.lock_failover(1, (3,), losses=(0.0,))["rows"]:
        assert row["ttl_ms"] - 500 < row["follower"] < row["leader"] < row["ttl_ms"] + 1000


@pytest.mark.slow
def test_lock_survives_the_death_of_the_leader_but_not_a_partition():
    (row,) = locks.lock_retention(0.05, 2, losses=(0.0,))["rows"]
    assert row["lost_idle"] == row["lost_in_deaths"] == 0
    cluster = locks.Contest(3, 0.0)
    cluster.wait(cluster.holder)
    cluster.world.lose(1)
    cluster.world.run(cluster.ttl_ms)
    assert cluster.losses() == 1


def test_benchmark_prints_a_table_and_writes_a_json_file(tmp_path, monkeypatch):
    monkeypatch.setitem(report.BENCHMARKS, "latency", small_latency)
    console = Console(record=True, width=160)
    result = report.bench(["latency"], tmp_path, console)
    assert result == {"ok": True, "latency": {"top": 1}}
    assert json.loads((tmp_path / "latency.json").read_text())["rows"] == [{"nodes": 3, "ms": 2}]
    assert "a fake benchmark" in console.export_text()


def test_results_reach_the_page_the_readme_and_reproducible_plots(tmp_path):
    columns = [column for plot in plots.PLOTS.values() for column in plot.columns]
    row = dict.fromkeys(columns, 777) | {"nodes": 5, "loss": 0.05, "tasks": 1, "ttl_ms": 2000}
    for name in report.BENCHMARKS:
        goals = {goal.column: 0 for goal in GOALS if goal.benchmark == name}
        (tmp_path / (name + ".json")).write_text(json.dumps(goals | {"rows": [goals | row]}))
    page = Path(shutil.copy(tables.BENCHMARKS, tmp_path))
    readme = Path(shutil.copy(tables.README, tmp_path))
    report.write_documents(tmp_path, page, readme)
    assert "| 777 writes/s |" in readme.read_text() and "](plots/latency.svg)" in page.read_text()
    drawn = (tmp_path / "plots" / "latency.svg").read_text(encoding="utf-8")
    assert drawn == plots.draw(plots.PLOTS["latency"], [row])
    assert "777" in drawn and "<!--" not in drawn and "<script" not in drawn


def small_latency():
    """a fake benchmark"""
    return {"top": 1, "rows": [{"nodes": 3, "ms": 2}]}


def test_a_jammed_channel_loses_no_committed_writes():
    result = benchmarks.jam(2, 3, 1)
    assert result["lost"] == 0 and 0 <= result["leader_most_ms"] < 2000
    assert result["rows"][0]["committed"] > 0


@pytest.mark.slow
def test_writes_stay_within_the_airtime_limit():
    """The limit holds at any offered load. In these two seconds, a burst may use one more second's
    share.
    """
    (narrow,) = chip.throughput((32,), 4, 5)["rows"]
    assert narrow["airtime_share"] < 0.30 * 5 / 4 + 0.02
    assert narrow["elections"] == 0
    # At 1 Mbit/s; and among ESP32-C6 boards, which always send at that rate, with one node that
    # assumes that they are as fast as itself.
    for share, settings in ((10, {"rate": FAR}), (30, {"slow": (1, 2, 3, 4)})):
        few = BenchCluster(5, airtime_percent=share, **settings)
        few.warm_up()
        few.world.run(2000)
        before_us = few.busy_us()
        few.flood(400, 4)
        assert (few.busy_us() - before_us) / 4e6 < share / 100 * 5 / 4 + 0.06


def test_reads_stay_within_the_airtime_limit():
    cluster = BenchCluster(5, rate=FARTHEST)

    def ask(seconds):
        for number in range(25 * seconds):
            cluster.world.read(number % 5 + 1)
            cluster.world.run(40)

    ask(3)  # a burst may use more
    before_us = cluster.busy_us()
    ask(6)
    assert (cluster.busy_us() - before_us) / 6e6 < 0.33


def test_results_are_compared_with_the_goals(tmp_path):
    (tmp_path / "throughput.json").write_text(json.dumps({"most_committed": 150}))
    rows = [{"elections": 0}, {"elections": 1}]
    (tmp_path / "power_up.json").write_text(json.dumps({"rows": rows}))
    assert [line["result"] for line in check_goals(tmp_path)] == ["reached", "MISSED"]
    assert check_goals(tmp_path / "nothing") == []
