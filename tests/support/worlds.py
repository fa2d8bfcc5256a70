"""Simulated clusters that have elected a leader."""

from raftnow.firmware.store.kvstore import set_command
from raftnow.tools.sim.world import World


def world_with_leader(seed=1, nodes=5, **options):
    """Return a world with a leader and equal logs."""
    world = World(seed, nodes, **options)
    assert world.run_until_true(lambda: world.leader() and world.checks.all_equal(), 5000)
    return world


def write(world, node_id, key, value):
    """Set `key` to `value` through a node, and return the result code."""
    proposal = world.propose(node_id, set_command(key, value))
    assert world.run_until_true(lambda: proposal.code is not None, 5000)
    return proposal.code


def settled_world(seed, nodes=5, **options):
    """Return a world that has had a leader for half a second."""
    world = world_with_leader(seed, nodes, **options)
    world.run(500)
    return world


def is_busy(world):
    """Return whether the leader's processor is still occupied with earlier work."""
    return world.nodes[world.leader()].busy_until_us > world.now_us


def led_by(leader, nodes, **options):
    """Return a fully connected World in which all nodes follow `leader`."""
    world = World(1, nodes, **options)
    assert world.run_until_true(lambda: all_follow(world), 5000)
    world.run(300)
    if world.leader() != leader:
        assert world.run_until_true(lambda: not is_busy(world), 1000)
        assert world.admin.transfer(leader)
    world.run(500)
    assert world.leader() == leader
    return world


def all_follow(world):
    return world.leader() and all(node.raft.leader == world.leader() for node in world.alive())
