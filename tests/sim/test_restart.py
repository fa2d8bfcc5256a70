"""When a node restarts, and what it knows right afterwards."""

from raftnow.firmware.services.time_of_day import SNTP
from raftnow.firmware.store.kvstore import set_command
from raftnow.tools.sim.world import World


def after_writes(count: int, apart_ms: int) -> World:
    world = World(1, 3)
    assert world.run_until_true(lambda: world.leader() and world.checks.all_equal(), 10_000)
    for value in range(count):
        world.propose(1, set_command("lamp", value))
        world.run(apart_ms)
    return world


def restart_alone(world: World) -> None:
    world.run(5500)
    for node_id in world.nodes:
        world.crash(node_id)
    world.restart(1)


def test_node_restarts_with_its_last_values_without_a_quorum():
    world = after_writes(60, 50)
    before = world.nodes[1].running.state_machine.digest()
    restart_alone(world)
    assert world.nodes[1].running.state_machine.digest() == before


def test_lone_node_restarts_only_if_its_radio_fails():
    world = after_writes(1, 50_000)
    node = world.nodes[world.leader() % 3 + 1]
    node.time_of_day.set(SNTP, 0)
    for node_id in world.nodes.keys() - {node.id}:
        world.crash(node_id)
    world.run(70_000)
    assert node.boots == 1 and node.time_of_day.unix_ms()
    node.radio.is_silent = True
    world.run(1000)
    assert node.boots == 2


def test_node_restarts_to_join_a_cluster_that_was_recovered_without_it():
    world = after_writes(1, 100)
    world.observers.clear()  # the checks know only one generation
    for node_id in world.nodes:
        world.crash(node_id)
    config = world.config_of(1)
    world.nodes[1].flash(config | {"generation": 2, "voters": config["voters"][:1]})
    world.restart(1)
    world.restart(2)
    assert world.run_until_true(lambda: world.nodes[2].running.replica.generation == 2, 5000)


def test_steady_writes_cost_no_extra_journal_record():
    world = after_writes(1, 1000)
    storage = world.nodes[1].storage
    before = storage.writes
    for value in range(10):
        world.propose(1, set_command("lamp", 100 + value))
        world.run(1000)
    assert storage.writes - before == 10
    world.run(20_000)
    assert storage.writes - before == 11
