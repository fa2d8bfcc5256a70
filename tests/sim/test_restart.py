"""What a node knows right after a power cut."""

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
