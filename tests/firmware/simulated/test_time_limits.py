"""The times that the documentation promises, in the largest cluster and with the timing model."""

from itertools import pairwise

import pytest

from raftnow.firmware.api.backend import Backend
from raftnow.firmware.api.cluster import Cluster
from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.wire.configuration import NODES_MAX, VOTERS_MAX
from raftnow.raft.wire.message import COMMITTED
from tests.rigs.bench.cluster import BenchCluster
from tests.rigs.bench.locks import Contest

pytestmark = pytest.mark.slow


@pytest.fixture
def cluster():
    return BenchCluster(NODES_MAX, voters=VOTERS_MAX)


def api(cluster: BenchCluster, node_id: int) -> Cluster:
    return Cluster(Backend(cluster.world.nodes[node_id].running.replica))


def is_true_within(cluster: BenchCluster, limit_ms: int, condition) -> bool:
    end_ms = cluster.world.now_ms + limit_ms
    while not condition() and cluster.world.now_ms < end_ms:
        cluster.world.run(50)
    return bool(condition())


def all_see_online(cluster: BenchCluster, node_ids: set[int]) -> bool:
    """Return whether each of these nodes sees exactly these nodes as online."""

    def online_at(node_id):
        return {node.id for node in api(cluster, node_id).nodes if node.online}

    return all(online_at(node_id) == node_ids for node_id in node_ids)


def test_new_leader_within_one_second_and_online_within_four(cluster):
    world = cluster.world
    dead = cluster.leader()

    world.crash(dead)
    died_ms = world.now_ms
    assert is_true_within(cluster, 1000, world.leader)
    # Within 4 s of the crash, every node must show exactly the survivors as online.
    left_ms = died_ms + 4000 - world.now_ms
    survivors = set(world.nodes) - {dead}
    assert is_true_within(cluster, left_ms, lambda: all_see_online(cluster, survivors))

    world.restart(dead)
    assert is_true_within(cluster, 4000, lambda: all_see_online(cluster, set(world.nodes)))


def test_quorum_is_lost_within_two_seconds_or_four_if_the_node_is_only_not_heard(cluster):
    world = cluster.world
    leader = cluster.leader()
    mute = NODES_MAX  # the highest node id

    # This node still hears all others, but nobody hears it.
    for other in range(1, mute):
        world.links.cut(mute, other)
    assert is_true_within(cluster, 4000, lambda: not api(cluster, mute).has_quorum)

    # The leader is cut off in both directions.
    for other in cluster.followers():
        world.links.cut_link(leader, other)
    assert is_true_within(cluster, 2000, lambda: not api(cluster, leader).has_quorum)


def test_ephemeral_keys_of_a_dead_learner_last_five_seconds_and_then_go_quickly(cluster):
    world = cluster.world
    learner = NODES_MAX
    count = 60
    for key in range(count):
        cluster.write(learner, world.nodes[learner].leases.as_ephemeral(set_command(key, 1)))
    world.run(1000)

    # All keys still exist 4 s after the crash. At least one must expire in the next 1.2 s.
    world.crash(learner)
    world.run(4000)

    assert len(world.checks.store.leases()) == count
    assert is_true_within(cluster, 1200, lambda: len(world.checks.store.leases()) < count)
    # At least 30 keys must expire per second.
    assert is_true_within(cluster, 1000 * count // 30, lambda: not world.checks.store.leases())


def test_lock_has_a_new_holder_soon_after_its_ttl():
    contest = Contest(NODES_MAX, 0.0)

    failover_ms = contest.kill_holder(holder_leads=False)

    assert failover_ms < contest.ttl_ms + 1000
    assert not contest.locks_lost()


def test_ready_learner_replaces_a_silent_voter_on_time():
    """By default, `promote_ms` is one minute and `replace_ms` ten. The test shortens both."""
    cluster = BenchCluster(NODES_MAX, promote_ms=3000, replace_ms=4000)

    def voters():
        return {node.id for node in api(cluster, cluster.leader()).nodes if node.voter}

    dead = min(voters() - {cluster.leader()})

    cluster.world.crash(dead)

    # At most 1 s after `replace_ms`, the cluster must have five voters again.
    assert is_true_within(cluster, 5000, lambda: dead not in voters() and len(voters()) == 5)


@pytest.mark.parametrize(("nodes", "relays"), [(12, 3), (NODES_MAX, 1)])
def test_farthest_node_is_served_within_ten_seconds_of_a_power_cut(nodes, relays):
    world = BenchCluster(nodes).world
    # Most nodes are close together. The others form a chain that leads away from them.
    first_in_chain = nodes - relays
    crowd = list(range(1, first_in_chain))
    chain = [[node_id] for node_id in range(first_in_chain, nodes + 1)]
    cells = [crowd, *chain]
    # The groups overlap, so each cell hears only itself and the cells next to it.
    world.links.partition([near + far for near, far in pairwise(cells)])

    for node_id in world.nodes:
        world.reset(node_id)
    world.run(9000)
    farthest_id = nodes
    for value in range(3):
        proposal = world.propose(farthest_id, set_command("far", value))
        assert world.run_until_true(lambda p=proposal: p.code, 1000) == COMMITTED

    assert len(set(world.relays().values())) == relays
