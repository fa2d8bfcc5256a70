"""The simulator's checks of locks: what they catch, and what they excuse."""

import pytest

from raftnow.tools.sim.environment import Violation
from raftnow.tools.sim.workloads.holders import start_holder
from raftnow.tools.sim.world import World
from tests.rigs.common.lock_retention import require_lock_retention


def world_with_holder():
    world = World(seed=1, nodes=3)
    for node_id in world.nodes:
        start_holder(world, node_id)

    def current_holder():
        return next((holder for holder in world.holders if holder.token), None)

    holder = world.run_until_true(current_holder, 2000)
    # The holder never releases the lock of its own accord.
    holder._leave_us = 1 << 40
    return world, holder


def test_a_holder_that_is_paused_beyond_the_margin_is_excused_but_has_the_lower_token():
    """The world's checks do not raise, although two nodes believe that they hold the lock."""
    world, holder = world_with_holder()

    def has_newer_holder():
        """Return whether another node has the lock while `holder` still thinks it holds it."""
        newest_token = world.checks.token
        return 0 < holder.token < newest_token

    world.hardware.stall(holder.node.id, 5000)

    assert world.run_until_true(has_newer_holder, 4000)


def test_a_token_that_does_not_rise_is_caught():
    world, holder = world_with_holder()
    # Make the checks believe that an earlier holder had a huge token.
    world.checks.token = 1 << 20

    world.crash(holder.node.id)

    with pytest.raises(Violation, match="after a holder with token"):
        world.run(4000)


def world_checking_retention():
    """Return (a world that checks lock retention, the holder's node, another follower's id)."""
    world, holder = world_with_holder()
    require_lock_retention(world)
    world.run(3000)
    bystander = max(set(world.nodes) - {holder.node.id, world.leader()})
    return world, holder.node, bystander


def test_a_lock_that_is_lost_although_only_a_minority_has_failed_is_caught():
    world, node, bystander = world_checking_retention()

    world.crash(bystander)
    # Cuts the holder off in a way that the checks do not count as a fault.
    node.radio.tune(6)

    with pytest.raises(Violation, match=f"lock retention: node {node.id} loses"):
        world.run(2000)


@pytest.mark.parametrize("fault", ["cut", "power"])
def test_a_lock_that_is_lost_to_a_fault_is_excused(fault):
    world, node, _ = world_checking_retention()

    for other in sorted(set(world.nodes) - {node.id}):
        if fault == "cut":
            world.links.cut(node.id, other)
        else:
            world.crash(other)

    # The world's checks would raise here if they did not excuse the loss.
    world.run(4000)

    assert world.checks.counts["locks lost"]
