"""The frames of another cluster cost only airtime."""

import pytest

from tests.rigs.network.second_cluster import add_second_cluster
from tests.support.worlds import led_by


def time_to_find_a_relay_node_ms(has_neighbour: bool) -> float:
    """Return how long a node that wakes out of the leader's range takes to ask for a relay node."""
    world = led_by(leader=1, nodes=3)
    if has_neighbour:
        add_second_cluster(world)
    world.crash(3)
    world.links.cut_link(1, 3)
    world.run(1000)

    began_ms = world.now_ms
    world.restart(3)
    assert world.run_until_true(world.relays, 5000)
    return world.now_ms - began_ms


def test_second_cluster_does_not_delay_relaying():
    alone_ms = time_to_find_a_relay_node_ms(has_neighbour=False)

    assert time_to_find_a_relay_node_ms(has_neighbour=True) == pytest.approx(alone_ms, abs=250)


def test_write_in_a_second_cluster_keeps_no_node_awake():
    world = led_by(leader=1, nodes=3)
    transport = world.nodes[2].running.transport
    awake_until_ms = transport.awake_until_ms

    add_second_cluster(world)
    world.run(3000)

    assert transport.awake_until_ms == awake_until_ms
