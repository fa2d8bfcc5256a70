"""The world of the demo: it follows the real clock, and survives errors of its nodes."""

from collections import deque

import pytest

from raftnow.host_ui.client.cluster_config import ClusterConfig
from raftnow.tools.demo.world import STEP_MAX_MS, LiveWorld, random_ranges

LEADER_MS = 3000
GROWS = list, dict, set, deque, bytearray


def lives(nodes=3, seed=1):
    """(a world, the list of its output as (node, text))"""
    said = []
    cluster = ClusterConfig.create("live", range(1, nodes + 1), faults=True)
    return LiveWorld(cluster, seed, lambda *told: said.append(told)), said


def order(seed, nodes=3):
    """The nodes, sorted by the length of their election timeouts."""
    random_range = random_ranges(nodes, seed)
    return sorted(range(1, nodes + 1), key=lambda node: random_range[node - 1])


def test_different_seeds_give_different_leaders():
    assert len({tuple(order(seed)) for seed in range(20)}) == 6
    assert random_ranges(3, None) == []


@pytest.mark.parametrize("seed", range(6))
def test_the_nodes_lead_in_the_order_of_the_seed(seed):
    first, second, _ = order(seed)
    world, _ = lives(seed=seed)
    assert world.run_until_true(world.leader, LEADER_MS) == first
    world.run(500)
    world.kill(first)
    assert world.run_until_true(world.leader, LEADER_MS) == second


def test_it_follows_the_callers_clock_but_never_hurries():
    world, _ = lives()
    for now_s in (100, 100.01, 100.02):
        world.advance(now_s)
    assert world.now_ms == pytest.approx(20)
    world.advance(500)  # the computer was busy, or slept
    assert world.now_ms == pytest.approx(20 + STEP_MAX_MS)
    world.run_at(0.5)
    world.advance(500.02)
    assert world.now_ms == pytest.approx(30 + STEP_MAX_MS)
    world.run_at(0)
    world.advance(500.04)
    assert world.now_ms == pytest.approx(30 + STEP_MAX_MS)


def test_a_node_that_is_killed_for_some_time_comes_back():
    world, _ = lives()
    world.run(300)
    world.kill(3, 3)
    world.run(2900)
    assert not world.nodes[3].alive
    world.run(200)
    assert world.nodes[3].alive
    world.kill(3, 1)
    world.kill(3)
    world.run(3000)
    assert not world.nodes[3].alive, "the second one counts"


def test_a_node_that_fails_starts_again():
    world, said = lives()
    leader = world.run_until_true(world.leader, LEADER_MS)

    def fail():
        raise ValueError("a bug")

    world.nodes[leader].driver.step = fail
    world.run(200)
    assert not world.nodes[leader].alive
    assert said == [(leader, "restarts after ValueError in fail: a bug")]
    world.run(LEADER_MS)
    assert world.nodes[leader].alive and world.leader()


@pytest.mark.slow
def test_its_memory_does_not_grow():
    """Else the demo would end after some days."""
    world, _ = lives()
    world.own_app = {"app": b"async def main(c):\n    while True: await c.add(0, 1)\n"}
    world.run(20_000)
    sizes = []
    for _ in range(2):
        world.run(20_000)
        sizes.append(sum(map(len, held(world))))
    assert sizes[1] < 1.5 * sizes[0], sizes


def held(world):
    """All lists, dicts and sets of the world and its nodes."""
    for thing in (world, *world.nodes.values(), *(b.durable for b in world.nodes.values())):
        yield from (value for value in vars(thing).values() if isinstance(value, GROWS))
