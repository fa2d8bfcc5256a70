"""The cluster's time survives as long as one node does (firmware.node.cluster_clock)."""

import pytest

from raftnow.firmware.api.backend import Backend
from raftnow.firmware.api.cluster import Cluster
from raftnow.firmware.node.cluster_clock import difference
from raftnow.tools.sim.world import World

_ERROR_MS = 50


def cluster_time_ms(world, node_id):
    """Return the cluster time in ms that an app on this node would read now."""
    world.nodes[node_id].clock.begin_work(world.now_us)
    return Cluster(Backend(world.nodes[node_id].running.replica)).clock_ms()


def start_world(seed, nodes, **options):
    """Return (world, check). `check(node_id)` is false if that node's cluster time has jumped."""
    world = World(seed, nodes, **options)
    world.run(3000)
    began_ms = world.now_ms
    first_ms = cluster_time_ms(world, 1)

    def has_kept_time(node_id):
        cluster_elapsed_ms = difference(cluster_time_ms(world, node_id), first_ms)
        true_elapsed_ms = world.now_ms - began_ms
        return abs(cluster_elapsed_ms - true_elapsed_ms) < _ERROR_MS

    return world, has_kept_time


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("survivor", [3, 4], ids=["voter", "learner"])
@pytest.mark.costly(fast_cases=2)
def test_time_survives_the_restart_of_all_nodes_but_one(survivor, seed):
    world, has_kept_time = start_world(seed, nodes=4, voters=3)

    for node_id in set(world.nodes) - {survivor}:
        world.reset(node_id)
    for _ in range(100):
        world.run(20)
        assert has_kept_time(survivor)

    assert all(map(has_kept_time, world.nodes))


def test_survivor_that_was_cut_off_brings_the_time_back():
    world, has_kept_time = start_world(seed=1, nodes=4, voters=3)

    # All voters restart and lose the time, while learner 4 is cut off and keeps it.
    world.links.partition([[1, 2, 3], [4]])
    for node_id in 1, 2, 3:
        world.reset(node_id)
    world.run(2000)
    assert world.leader()
    assert not has_kept_time(1)

    # Node 4 must never adopt the voters' time. Instead, they must adopt the time of node 4.
    world.links.heal()
    for _ in range(150):
        world.run(20)
        assert has_kept_time(4)
    assert all(map(has_kept_time, world.nodes))


@pytest.mark.parametrize("is_leader", [False, True])
def test_nodes_agree_on_the_time_of_the_leader_after_a_clock_has_gone_wrong(is_leader):
    world, has_kept_time = start_world(seed=1, nodes=3)
    leader = world.leader()
    follower = leader % 3 + 1
    victim = leader if is_leader else follower
    clock = world.nodes[victim].running.replica.cluster_clock

    clock._offset_ms += 5000
    world.run(1500)

    # The cluster time jumps only if the wrong clock is the leader's.
    has_jumped = not has_kept_time(leader)
    assert has_jumped == is_leader
    for node_id in world.nodes:
        assert abs(cluster_time_ms(world, node_id) - cluster_time_ms(world, leader)) < _ERROR_MS
