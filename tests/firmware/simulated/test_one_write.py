"""The whole idea in one test: five nodes with the real firmware, on a fake radio."""

import pytest

from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.wire.message import COMMITTED
from raftnow.tools.sim.world import World

PATIENCE_MS = 10_000  # of simulated time


@pytest.mark.parametrize("seed", range(3))
def test_committed_write_survives_a_bad_radio_a_power_cut_and_a_dead_leader(seed):
    # After each step of a node, the world checks Raft's safety properties.
    world = World(seed, 5)
    world.links.lose(0.1)
    world.links.delay(10)  # by up to 10 ms, which also reorders frames
    leader = world.run_until_true(world.leader, PATIENCE_MS)
    survivors = [node for node in world.nodes if node != leader]

    write = world.propose(survivors[0], set_command("lamp", True))
    assert world.run_until_true(lambda: write.code == COMMITTED, PATIENCE_MS)
    for node in world.nodes:
        world.crash(node)
    for node in survivors:
        world.restart(node)

    agreed = {node: {"lamp": True} for node in survivors}
    assert world.run_until_true(lambda: world.leader() and world.stores() == agreed, PATIENCE_MS)
