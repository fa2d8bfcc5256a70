"""Nodes that return to a busy cluster catch up, and cost the others no write."""

import math
from statistics import quantiles

import pytest

from raftnow.firmware.store.encoding import VALUE_MAX_BYTES
from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.snapshot import BURST
from raftnow.raft.wire.framing import SNAPSHOT_DATA_MAX, TYPE_AT
from raftnow.raft.wire.message import APPEND, COMMITTED, SNAPSHOT
from tests.rigs.bench.cluster import BenchCluster


def write_until_compacted(cluster: BenchCluster) -> None:
    """Fill the store, and keep writing until the leader has compacted its current log entries.

    The nodes that are switched off then need a snapshot to catch up.
    """
    raft = cluster.world.nodes[cluster.leader()].raft
    last_index = raft.log.last_index
    cluster.fill_up(at_once=8)
    while raft.log.base_index <= last_index:
        cluster.write(cluster.leader())


def have_caught_up(cluster: BenchCluster, node_ids: list[int]) -> bool:
    """Return True if these nodes have every entry that the leader has broadcast."""
    nodes = cluster.world.nodes
    sent_index = nodes[cluster.leader()].raft.leadership.sent_index
    return all(nodes[n].alive and nodes[n].raft.log.last_index >= sent_index for n in node_ids)


def assert_all_commit(cluster, writes):
    cluster.wait(lambda: all(write.took_ms is not None for write in writes))
    assert {write.code for write in writes} == {COMMITTED}


@pytest.mark.slow
def test_ten_returning_nodes_cost_a_healthy_voter_no_write():
    cluster = BenchCluster(19)
    world = cluster.world
    writer = cluster.followers()[0]
    returning = cluster.followers()[-10:]
    cluster.write(writer)  # Opens the writer's session.
    for node_id in returning:
        world.crash(node_id)
    write_until_compacted(cluster)

    for node_id in returning:
        world.restart(node_id)
    writes = []
    caught_up = []
    # Write ten times a second, for seven seconds.
    for _ in range(70):
        writes.append(cluster.propose(writer))
        next_write_ms = world.now_ms + 100
        caught_up.append(world.run_until_true(lambda: have_caught_up(cluster, returning), 100))
        world.run_until(next_write_ms)

    assert any(caught_up[:40]), "all must have caught up within four seconds"
    assert_all_commit(cluster, writes)
    times_ms = [write.took_ms for write in writes]
    assert quantiles(times_ms, n=100, method="inclusive")[98] < 600


@pytest.mark.costly
def test_follower_catches_up_under_the_highest_load():
    cluster = BenchCluster(5)
    world = cluster.world
    cluster.warm_up()
    follower = cluster.followers()[0]
    world.crash(follower)
    write_until_compacted(cluster)
    writers = [node.id for node in world.alive()]

    return_us = world.now_us + 1_400_000
    world.at(return_us, world.restart, follower)
    cluster.keep_writing(
        writers, tasks=16, seconds=1.4 + 15, until=lambda: have_caught_up(cluster, [follower])
    )

    assert have_caught_up(cluster, [follower])
    writes = [write for write in world.history.proposals if write.at_us >= return_us]
    assert_all_commit(cluster, writes)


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
@pytest.mark.parametrize("missed_writes", [0, 20])
def test_sleeping_node_commits_within_2_s_of_waking(missed_writes):
    assert ms_from_waking_to_commit(missed_writes=missed_writes) < 2000


@pytest.mark.costly
def test_sleeping_node_finds_a_cluster_that_has_moved_in_its_first_scan_or_rarely_its_second():
    """A node that is busy during a visit may leave the channel before the answer comes."""
    times_ms = [ms_from_waking_to_commit(has_moved=True, seed=seed) for seed in range(1, 9)]
    *others_ms, longest_ms = sorted(times_ms)

    assert max(others_ms) < 2000
    assert longest_ms < 3000


def ms_from_waking_to_commit(
    missed_writes: int = 0, has_moved: bool = False, seed: int = 1
) -> float:
    """Return how long a learner needs for its first write after a deep sleep."""
    cluster = BenchCluster(4, voters=3, planned_voters=3, seed=seed)
    world = cluster.world
    sleeper = 4
    world.configure(sleeper, ["vote=false"])
    world.crash(sleeper)  # Deep sleep is simulated as a power cut.
    if has_moved:
        channels = world.nodes[cluster.leader()].channels
        world.admin.touch(cluster.leader(), lambda _: channels.propose_move(channels.home + 2))
    for _ in range(missed_writes):
        cluster.write(cluster.leader())
    world.run(2000)  # long enough for the leader to regard the node as silent

    world.restart(sleeper)
    woke_ms = world.now_ms
    cluster.write(sleeper)
    return world.now_ms - woke_ms
