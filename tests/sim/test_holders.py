"""The simulator's check of mutual exclusion: what it catches, and what it excuses."""

import pytest

from raftnow.tools.sim.checks import Violation
from raftnow.tools.sim.world import World


def with_a_holder():
    world = World(seed=1, nodes=3)
    for node_id in world.nodes:
        world.lock(node_id)
    holder = world.run_until_true(lambda: next((h for h in world.holders if h.token), None), 2000)
    holder._leave_us = 1 << 40
    return world, holder


def test_a_holder_that_is_paused_beyond_the_margin_is_excused_but_has_the_lower_token():
    world, holder = with_a_holder()
    world.stall(holder.node.id, 5000)
    assert world.run_until_true(lambda: world.checks.token > holder.token > 0, 4000)


def test_a_token_that_does_not_rise_is_caught():
    world, holder = with_a_holder()
    world.checks.token = 1 << 20
    world.crash(holder.node.id)
    with pytest.raises(Violation, match="after a holder with token"):
        world.run(4000)
