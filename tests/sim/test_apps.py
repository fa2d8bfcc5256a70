"""App deployment on simulated nodes: source arrives in chunks, and all nodes run the same app."""

import pytest

from raftnow.raft.core import Busy
from raftnow.tools.cluster import apps
from raftnow.tools.sim.world import World

MAIN = "import rooms\nasync def main(cluster):\n    print(rooms.NAMES)\n"
ROOMS = "NAMES = %r\n" % [str(number) for number in range(2000)]


def led(seed):
    world = World(seed)
    assert world.run_until_true(world.leader, 5000)
    world.run(500)
    return world


def running(world):
    return {node.apps.running_app for node in world.alive()}


def test_a_node_has_the_sources_of_its_app(tmp_path):
    """This includes a node that was down during the deployment, and survives a power cut."""
    (tmp_path / "house.py").write_text(MAIN)
    (tmp_path / "rooms.py").write_text(ROOMS)
    made = apps.load(tmp_path, is_source=True)
    world = led(1)
    assert world.nodes[1].modules() == {}
    late = next(node_id for node_id in world.nodes if node_id != world.leader())
    world.crash(late)
    world.push(made.bundle)
    world.run(1000)
    world.restart(late)
    assert world.run_until_true(lambda: running(world) == {made.number}, 20_000)
    for node_id in world.nodes:
        world.crash(node_id)
        world.restart(node_id)
    for node in world.nodes.values():
        assert list(node.modules()) == ["house", "rooms"]
        assert node.modules() == {"house": MAIN.encode(), "rooms": ROOMS.encode()}


def test_a_leader_does_not_activate_an_app_that_it_does_not_have():
    """Otherwise all nodes would wait for chunks that possibly no node has."""
    world = led(2)
    apps = world.nodes[world.leader()].apps
    with pytest.raises(Busy):
        apps.activate(7)


def test_an_app_that_fails_on_most_nodes_is_replaced_by_the_previous_one():
    world = led(3)
    world.app(1)
    world.run(1000)
    good = running(world)
    world.app(2)
    world.run(1000)
    assert len(running(world)) == 1 and running(world) != good
    for node_id in (1, 2, 3):
        world.nodes[node_id].apps.failed("app.py line 1: NameError: x")
        world.nodes[node_id].apps.give_up()
    assert world.run_until_true(lambda: running(world) == good, 5000)


def test_failure_reports_of_former_members_are_neither_kept_nor_counted():
    world = World(1, 3)
    assert world.run_until_true(world.leader, 5000)
    world.app(1)
    world.run(2000)
    apps = world.nodes[world.leader()].apps
    number = apps.running_app
    for incarnation in range(2, 100):
        apps.note_failure(incarnation << 8 | 2, number)
    world.run(1000)
    assert number and apps.running_app == number and apps._failed_nodes == []
