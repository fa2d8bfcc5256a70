"""What a push and its rollback leave on the nodes."""

import pytest

from raftnow.firmware.flash import nvs
from raftnow.tools.app.packing import pack
from raftnow.tools.board_sim.app_node import AppNode
from raftnow.tools.sim.timing.model import Timing
from raftnow.tools.sim.world import World
from tests.support.app_worlds import boots

READS_CONFIG = b"""
import json, os
async def main(cluster):
    if "config.json" in os.listdir():
        json.load(open("config.json"))
    await cluster.add("starts")
"""
WRITES_LOG = b"""
async def main(cluster):
    with open("log.csv", "a") as file:
        file.write("%s")
    await cluster.add("starts")
    %s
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


@pytest.mark.parametrize("is_automatic", [True, False])
def test_rollback_brings_back_the_file_that_the_old_app_has_written(is_automatic):
    world = World(1, 1, kind=AppNode)
    files = world.nodes[1].files.contents
    old = pack({"app": WRITES_LOG % (b"old,", b"pass")}).bundle
    new = WRITES_LOG % (b"new,", b"1 / 0" if is_automatic else b"pass")
    world.run(2000)
    world.admin.push(old)
    assert world.run_until_true(lambda: world.checks.store.get("starts") == 1, 5000)

    world.admin.push(pack({"app": new, "/log.csv": b"header,"}).bundle)
    assert world.run_until_true(lambda: world.checks.store.get("starts") == 2, 5000)
    assert files["log.csv.old"] == b"old,"
    if not is_automatic:
        world.admin.push(old)

    assert world.run_until_true(lambda: files.get("log.csv") == b"old,old,", 20_000)
    assert files["log.csv.old2"].startswith(b"header,new,")

    if is_automatic:  # What the failed app has written may be why it has failed.
        world.admin.push(pack({"app": new, "/log.csv": b"header,"}).bundle)
        assert world.run_until_true(lambda: files.get("log.csv") == b"header,new,", 5000)
        assert world.run_until_true(lambda: files.get("log.csv") == b"old,old,old,", 20_000)


@pytest.mark.costly(fast_cases=1)
@pytest.mark.parametrize("node", [2, 3], ids=["learner", "voter"])
@pytest.mark.parametrize("moment", ["before", "during", "before the files are written"])
def test_own_rollback_brings_back_the_old_apps_own_file_on_a_node_that_restarts(node, moment):
    world = World(1, 3, kind=AppNode) if node == 3 else World(1, 1, kind=AppNode)
    old = pack({"app": WRITES_LOG % (b"old,", b"pass")}).bundle
    new = pack({"app": WRITES_LOG % (b"new,", b"pass"), "/log.csv": b"header,"}).bundle
    world.run(2000)
    if node not in world.nodes:
        world.join(node)
    for bundle in old, new:
        world.run(5000)
        world.admin.push(bundle)
    world.run(5000)
    numbers = world.nodes[node].identity.numbers
    newer = numbers.get(nvs.APP)

    if moment != "before the files are written":
        world.crash(node)
    if moment == "before":
        world.restart(node)
    world.run(5000)
    world.admin.push(old)
    if moment == "before the files are written":
        assert world.run_until_true(lambda: numbers.get(nvs.APP) != newer, 5000)
        world.crash(node)
    if moment != "before":
        world.run(5000)
        world.restart(node)

    files = world.nodes[node].files.contents
    assert world.run_until_true(lambda: files.get("log.csv") == b"old,old,", 20_000)


@pytest.mark.costly
def test_push_of_an_older_app_is_no_rollback_on_a_learner_that_has_missed_an_app():
    world = World(1, 1, kind=AppNode)
    old = pack({"app": WRITES_LOG % (b"old,", b"pass")}).bundle
    new = pack({"app": WRITES_LOG % (b"new,", b"pass"), "/log.csv": b"header,"}).bundle
    missed = pack({"app": b"async def main(_): pass"}).bundle
    world.run(2000)
    world.join(2)
    for bundle in old, new, missed, old:
        world.run(5000)
        if bundle is missed:
            world.crash(2)
        world.admin.push(bundle)

    world.run(5000)
    world.restart(2)
    world.run(9000)

    for node in world.nodes.values():
        assert node.files.contents["log.csv"].startswith(b"header,new,")
        assert node.files.contents["log.csv"].endswith(b"old,")


def test_own_rollback_brings_back_the_file_on_a_learner_that_has_restarted():
    world = World(1, 1, kind=AppNode)
    old, new = (
        pack({"app": b"async def main(_): %d" % n, "/cal": b"%d" % n}).bundle for n in (1, 2)
    )
    world.run(2000)
    world.join(2)
    world.run(5000)
    world.admin.push(old)
    world.run(3000)
    world.nodes[2].files.put("cal", b"measured")
    world.admin.push(new)
    world.run(5000)
    world.crash(2)
    world.restart(2)
    world.run(4000)
    assert world.nodes[2].files.contents["cal"] == b"2"

    world.admin.push(old)

    assert world.run_until_true(
        lambda: world.nodes[2].files.contents.get("cal") == b"measured", 9000
    )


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


@pytest.mark.costly
def test_good_app_stays_if_the_boards_are_carried_apart_during_its_trial():
    world = World(1, 3, kind=AppNode)
    world.run(2000)
    app = pack({"app": b"async def main(cluster): pass"})
    world.admin.push(app.bundle)
    assert world.run_until_true(lambda: running_apps(world) == {app.number}, 5000)

    world.links.partition([[1], [2], [3]])
    world.run(60_000)
    world.links.heal()
    world.run(10_000)

    assert running_apps(world) == {app.number}
    assert boots(world) == [1, 1, 1]


def running_apps(world):
    return {node.apps.running_app for node in world.alive()}
