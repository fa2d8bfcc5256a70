"""The endurance phase reaches its timers. The mutant catalogue shows that its checks can fail."""

import pytest

from raftnow.tools.sim.liveness import settle
from raftnow.tools.sim.world import World
from rigs.fuzz.endurance import LONG_S, SHORT_S, TIMERS, Endurance


def endure(seeds: range, seconds: float = SHORT_S) -> set[str]:
    """Run the phase in a new cluster for each seed, and return the timers that expired."""
    expired = set()
    for seed in seeds:
        world = World(seed, 3)
        settle(world)
        endurance = Endurance(world, seconds)
        endurance.play()
        expired |= endurance.expired
    return expired


@pytest.mark.slow
def test_a_correct_cluster_passes_and_epochs_end():
    assert "epoch" in endure(range(4))


@pytest.mark.slow
def test_a_long_phase_outlasts_every_timer():
    expired = set()
    for seed in range(10):
        expired |= endure(range(seed, seed + 1), LONG_S)
        if expired == set(TIMERS):
            return
    pytest.fail("never expired: %s" % (set(TIMERS) - expired))


@pytest.mark.slow
def test_follower_that_cannot_reach_the_leader_keeps_following():
    world = World(1, 3)
    settle(world)
    leader = world.leader()
    follower = world.nodes[leader % 3 + 1]
    world.cut(follower.id, leader)
    assert not world.run_until_true(lambda: follower.raft.leader != leader, 1000 * LONG_S)
