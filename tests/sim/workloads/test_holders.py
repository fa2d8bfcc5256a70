"""The simulator's checks of locks: what they catch, and what they excuse."""

import pytest

from raftnow.tools.sim.environment import Violation
from raftnow.tools.sim.workloads.holders import require_lock_retention, start_holder
from raftnow.tools.sim.world import World


def with_a_holder():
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
    world, holder = with_a_holder()
    world.hardware.stall(holder.node.id, 5000)
    assert world.run_until_true(lambda: world.checks.token > holder.token > 0, 4000)


def test_a_token_that_does_not_rise_is_caught():
    world, holder = with_a_holder()
    world.checks.token = 1 << 20

    world.crash(holder.node.id)

    with pytest.raises(Violation, match="after a holder with token"):
        world.run(4000)


def with_a_retained_holder():
    """Return a world, the holder, and a follower that is not the holder."""
    world, holder = with_a_holder()
    require_lock_retention(world)
    world.run(3000)
    return world, holder.node, max(set(world.nodes) - {holder.node.id, world.leader()})


def test_a_lock_that_is_lost_although_only_a_minority_has_failed_is_caught():
    world, node, bystander = with_a_retained_holder()

    world.crash(bystander)
    node.radio.tune(6)

    with pytest.raises(Violation, match=f"lock retention: node {node.id} loses"):
        world.run(2000)


@pytest.mark.parametrize("fault", ["cut", "power"])
def test_a_lock_that_is_lost_to_a_fault_is_excused(fault):
    world, node, _ = with_a_retained_holder()

    for other in sorted(set(world.nodes) - {node.id}):
        if fault == "cut":
            world.links.cut(node.id, other)
        else:
            world.crash(other)

    world.run(4000)

    assert world.checks.counts["locks lost"]
