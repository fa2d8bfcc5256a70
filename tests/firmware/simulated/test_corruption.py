"""A damaged store is found under any load, on any node, and only there.

Every other simulator run also checks that no healthy node is ever stopped.
"""

from random import Random

import pytest

from raftnow.client.paths import ROOT
from raftnow.firmware.node.corruption import CorruptionCheck
from raftnow.firmware.store.encoding import LOCK
from raftnow.firmware.store.kvstore import add_command, set_command
from raftnow.tools.board_sim.app_node import AppNode
from raftnow.tools.sim.world import World
from tests.rigs.common.outputs import output_level
from tests.support.harness.marks import slow_except

WAIT_MS = 10_000
PUMP_PIN = 4


def unchecked_world(seed: int, nodes: int, voters: int) -> World[AppNode]:
    """Return a world without the simulator's checks, which would report the damage at once."""
    return World(seed, nodes, voters=voters, kind=AppNode, is_checked=False)


def pumping_nodes(world: World[AppNode]) -> list[int]:
    return [node.id for node in world.alive() if output_level(node, PUMP_PIN)]


def diverged_nodes(world: World[AppNode]) -> list[int]:
    return [node.id for node in world.alive() if node.running.replica.is_diverged]


@pytest.mark.parametrize("seed", slow_except([1], range(1, 13)))
@pytest.mark.repeated(daily_cases=3)
def test_only_the_diverged_node_stops_until_it_is_repaired(seed):
    random = Random(seed)
    world = unchecked_world(seed, random.choice((3, 4, 6)), voters=5)
    world.own_app = {"pump": (ROOT / "examples" / "pump.py").read_bytes()}
    world.links.lose(random.choice((0, 0.1)))
    # The pause between writes is drawn on a logarithmic scale, from 20 ms to about 3 s.
    pause_us = round(10 ** random.uniform(4.3, 6.5))

    def keep_writing(_=None):
        world.propose(random.choice(list(world.nodes)), add_command("count", 1))
        world.at(world.now_us + pause_us, keep_writing, None)

    keep_writing()
    world.run(4000)

    # Change the store of one node without a log entry.
    victim = random.choice(
        (world.leader(), *pumping_nodes(world), random.choice(list(world.nodes)))
    )
    world.nodes[victim].running.state_machine.apply(set_command("damage", True))
    assert world.run_until_true(lambda: diverged_nodes(world), WAIT_MS) == [victim]

    # The victim must not run the pump, and its store stays damaged until a repair.
    world.run(600)
    assert victim not in pumping_nodes(world)

    world.run(4000)
    assert diverged_nodes(world) == [victim]
    assert pumping_nodes(world) not in ([], [victim]), "another node must have taken over the pump"
    store = world.nodes[victim].running.state_machine
    assert store.get("damage")
    assert store.leases()[LOCK + b"pump"]

    # The repair restarts the victim, which then gets a correct store from the others.
    world.nodes[victim].service(CorruptionCheck).repair()
    assert world.run_until_true(lambda: not world.nodes[victim].alive, WAIT_MS)

    world.run(6000)
    assert diverged_nodes(world) == []
    assert world.nodes[victim].running.replica.is_current()
    assert "damage" not in world.stores()[victim]
    assert world.stores()[victim]["count"]


@pytest.mark.parametrize(("nodes", "voters"), [(2, 1), (2, 2), (3, 1), (3, 2), (4, 1)])
@pytest.mark.costly(fast_cases=2)
def test_with_few_voters_a_damaged_leader_never_stops_a_healthy_node(nodes, voters):
    world = unchecked_world(1, nodes, voters=voters)
    victim = world.run_until_true(world.leader, WAIT_MS)
    world.run(4000)

    world.nodes[victim].running.state_machine.apply(set_command("damage", True))
    world.run(3000)

    # With only two nodes, the cluster cannot tell which of the two stores is damaged.
    assert diverged_nodes(world) == ([victim] if nodes > 2 else [])
