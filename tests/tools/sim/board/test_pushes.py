"""What a push and its rollback leave on the nodes."""

import pytest

from raftnow.tools.app.packing import pack
from raftnow.tools.sim.board.app_node import AppNode
from raftnow.tools.sim.observer import Observer
from raftnow.tools.sim.timing.model import Timing
from raftnow.tools.sim.world import World
from tests.support.app_worlds import app_statuses, boots

READS_CONFIG = b"""
import json, os
async def main(cluster):
    if "config.json" in os.listdir():
        json.load(open("config.json"))
    await cluster.add("starts")
"""
SLEEPS = b"""
import machine, raftnow
async def main(cluster):
    if cluster.node.id == 4:
        try:
            await cluster.add("wakes")
        except raftnow.Error:
            pass
        machine.deepsleep(2000)
"""


def test_rollback_deletes_the_file_that_the_push_has_added():
    world = World(1, 1, kind=AppNode)

    world.run(2000)
    world.admin.push(pack({"app": READS_CONFIG}).bundle)
    assert world.run_until_true(lambda: world.checks.store.get("starts") == 1, 5000)

    # The invalid config.json makes the app fail. The app can count its second start only after that
    # file has been removed.
    world.admin.push(pack({"app": READS_CONFIG, "/config.json": b"{"}).bundle)
    assert world.run_until_true(lambda: "config.json" in world.nodes[1].files.contents, 5000)
    assert world.run_until_true(lambda: world.checks.store.get("starts") == 2, 20_000)


@pytest.mark.costly
@pytest.mark.parametrize("has_space", [True, False])
def test_far_battery_node_stays_awake_only_while_its_download_advances(has_space):
    world = World(1, 3, kind=AppNode, timing=Timing())
    world.own_app = {"app": SLEEPS}
    world.run(3000)
    if world.leader() != 1:
        world.admin.transfer(1)
    world.join(4)
    sleeper = world.nodes[4]
    assert world.run_until_true(lambda: sleeper.is_asleep, 20_000)

    # Push a large app while the sleeper is off. Afterwards, the sleeper has only a lossy link to
    # node 3.
    sleeper.kill()
    if not has_space:
        sleeper.files.put("log", bytes(990 * 1024))  # leaves too little space for the app
    world.links.cut_link(1, 4)
    world.links.cut_link(2, 4)
    app = pack({"app": SLEEPS, "/page": bytes(50_000)})
    world.admin.push(app.bundle)
    world.run(4000)
    world.links.lose(0.1)

    # With enough space, the sleeper gets the app. Without, it must give up and sleep again.
    sleeper.start()
    world.run(25_000)
    assert world.run_until_true(lambda: sleeper.is_asleep, 120_000 if has_space else 20_000)
    assert (sleeper.apps.running_app == app.number) == has_space


class Scanners(Observer):
    """A Bluetooth scan: once its app prints "scans", a node receives nothing until it restarts."""

    def printed(self, node, text):
        if text == "scans":
            node.radio.misses = lambda frame: True

    def booted(self, node):
        node.radio.misses = lambda frame: False


def push_scanner(world, node_ids, after_s=0):
    """Push an app that scans on the nodes `node_ids`. Return its number once all nodes run it."""
    source = f"""
import asyncio
async def main(cluster):
    await asyncio.sleep({after_s} + 0.5)
    if cluster.node.id in {node_ids}:
        print("scans")
"""
    app = pack({"app": source.encode()})
    world.admin.push(app.bundle)
    assert world.run_until_true(lambda: running_apps(world) == {app.number}, 5000)
    return app.number


def running_apps(world):
    return {node.apps.running_app for node in world.alive()}


def test_app_that_deafens_the_radios_is_rolled_back():
    world = World(1, 3, kind=AppNode, observers=[Scanners()])
    world.run(2000)

    push_scanner(world, [1, 2, 3])

    assert world.run_until_true(lambda: running_apps(world) == {0}, 40_000)
    # The second restart releases the pins, which nothing controls while the app is held back.
    assert boots(world) == [3, 3, 3]
    assert all("heard no other node" in status.failed for status in app_statuses(world))


@pytest.mark.costly
def test_app_that_deafens_the_radios_late_is_rolled_back_each_time_that_it_is_pushed():
    world = World(1, 3, kind=AppNode, observers=[Scanners()])
    world.run(2000)

    for _ in range(2):
        # By the time of their restart, the nodes count the app as stable.
        push_scanner(world, [1, 2, 3], after_s=40)
        assert world.run_until_true(lambda: running_apps(world) == {0}, 80_000)
        world.run(5000)


@pytest.mark.costly
def test_node_that_hears_nobody_suspects_its_app_only_once_and_cannot_roll_back_alone():
    world = World(1, 3, kind=AppNode)
    world.run(2000)
    number = push_scanner(world, [])

    world.links.partition([[1], [2, 3]])
    world.run(140_000)
    world.links.heal()
    world.run(3000)

    assert boots(world) == [3, 1, 1]
    assert running_apps(world) == {number}


@pytest.mark.costly
def test_deaf_node_with_a_full_nvs_does_not_restart_again_and_again():
    world = World(1, 3, kind=AppNode, observers=[Scanners()])
    world.run(2000)
    push_scanner(world, [1])

    world.nodes[1].identity.numbers.set = lambda name, value: False
    world.run(40_000)

    assert boots(world) == [1, 1, 1]


@pytest.mark.costly
@pytest.mark.parametrize("nodes, groups", [(1, [[1]]), (4, [[1, 2], [3, 4]])])
def test_only_voter_and_nodes_that_hear_a_minority_do_not_restart(nodes, groups):
    world = World(1, nodes, kind=AppNode)
    world.run(2000)
    push_scanner(world, [])

    world.links.partition(groups)
    world.run(40_000)

    assert boots(world) == [1] * nodes
