"""App deployment on simulated nodes: source arrives in chunks, and all nodes run the same app."""

import pytest

from raftnow.firmware.apps import app_files
from raftnow.firmware.node.admin import ADMIN_TEST_APP, RENEW_TEST, TEST_MS
from raftnow.raft.core import Busy
from raftnow.raft.wire.message import VOTER, identity
from raftnow.tools.app import packing
from raftnow.tools.sim.world import World
from tests.support.app_worlds import upload
from tests.support.worlds import settled_world

MAIN = "import rooms\nasync def main(cluster):\n    print(rooms.NAMES)\n"
ROOMS = f"NAMES = {[str(number) for number in range(2000)]!r}\n"


def running_apps(world):
    """Return the numbers of the apps that the powered nodes run."""
    return {node.apps.running_app for node in world.alive()}


@pytest.mark.costly
def test_a_node_has_the_sources_of_its_app(tmp_path):
    """A node that was down during the push fetches the sources, and they survive a power cut."""
    (tmp_path / "house.py").write_text(MAIN)
    (tmp_path / "rooms.py").write_text(ROOMS)
    app = packing.load(tmp_path, is_source=True)
    world = settled_world(1)
    assert world.nodes[1].modules() == {}

    late = next(node_id for node_id in world.nodes if node_id != world.leader())
    world.crash(late)
    world.admin.push(app.bundle)
    world.run(1000)
    world.restart(late)
    assert world.run_until_true(lambda: running_apps(world) == {app.number}, 20_000)

    for node_id in world.nodes:
        world.crash(node_id)
        world.restart(node_id)
    for node in world.nodes.values():
        assert list(node.modules()) == ["house", "rooms"]
        assert node.modules() == {"house": MAIN.encode(), "rooms": ROOMS.encode()}


def test_a_leader_does_not_activate_an_app_that_it_does_not_have():
    """Otherwise all nodes would wait for chunks that possibly no node has."""
    world = settled_world(2)
    apps = world.nodes[world.leader()].apps

    with pytest.raises(Busy):
        apps.activate(7)  # No app with this number has been pushed.


def test_old_apps_do_not_pile_up_on_the_flash():
    world = World(3, 3)
    assert world.run_until_true(world.leader, 5000)
    numbers = []

    for app in range(1, 5):
        world.admin.app(app)
        world.run(500)
        numbers += running_apps(world)

    assert len(set(numbers)) == 4
    for node in world.alive():
        assert set(app_files.numbers(node.files)) == set(numbers[-2:])


def world_with_two_apps(nodes=3, **options):
    """Push two apps in turn. Return (world, the old app's number, the new app's number)."""
    world = World(3, nodes, **options)
    numbers = []
    assert world.run_until_true(world.leader, 5000)
    for app in 1, 2:
        world.admin.app(app)
        world.run(1000)
        numbers += running_apps(world)  # All nodes run the same app, so this adds one number.
    return world, *numbers


def fail_everywhere(world):
    """Make the current app fail on all powered nodes, and return the apps that run afterwards."""
    for node in world.alive():
        world.admin.touch(node.id, lambda _, node=node: node.apps.give_up())
    world.run(2000)
    return running_apps(world)


def reactivate(world, number):
    """Activate the earlier app `number`, and wait until all nodes run it."""
    apps = world.nodes[world.leader()].apps
    assert world.run_until_true(lambda: apps.deployment().holds(number), 1000)
    world.admin.touch(world.leader(), lambda _: apps.activate(number))
    assert world.run_until_true(lambda: running_apps(world) == {number}, 5000)


@pytest.mark.parametrize(("nodes", "seconds"), [(1, 0), (3, 0), (1, 121), (1, 127)])
@pytest.mark.costly(fast_cases=1)
def test_app_that_fails_on_most_nodes_is_rolled_back_only_in_its_trial(nodes, seconds):
    """The trial lasts up to 125 s, which is enough for two failures that take 59 s each."""
    world, old, new = world_with_two_apps(nodes)
    world.run(1000 * seconds)
    assert fail_everywhere(world) == {old if seconds < 125 else new}


def test_app_is_proven_once_it_has_run_for_a_minute_on_the_leader():
    world, _, new = world_with_two_apps(nodes=1)
    apps = world.nodes[1].apps
    world.run(60_000)

    apps.mark_stable()
    world.run(2000)
    # The trial is over, so this failure must not cause a rollback.
    world.admin.touch(1, lambda raft: apps.note_failure(raft.identity, new))
    world.run(1000)

    assert running_apps(world) == {new}


def test_trial_outlasts_a_power_cut_of_all_nodes():
    world, old, _ = world_with_two_apps()

    for node_id in world.nodes:
        world.crash(node_id)
    world.run(100_000)
    world.repair()
    world.run(2000)

    assert fail_everywhere(world) == {old}


def test_learners_that_sleep_through_the_trial_do_not_prevent_a_rollback():
    world, old, _ = world_with_two_apps(
        voters=1, own_settings={2: {"vote": False}, 3: {"vote": False}}
    )

    world.crash(2)
    world.crash(3)

    assert fail_everywhere(world) == {old}


def test_rollback_skips_an_app_that_was_replaced_while_it_failed_in_its_trial():
    world, old, _ = world_with_two_apps(nodes=1)

    # The second app fails once, and a third app replaces it.
    world.admin.touch(1, lambda _: world.nodes[1].apps.failed("app.py line 1: NameError: x"))
    world.admin.app(3)
    world.run(1000)

    assert running_apps(world) != {old}
    assert fail_everywhere(world) == {old}


def test_app_that_was_reactivated_by_hand_is_not_rolled_back():
    world, old, _ = world_with_two_apps()
    reactivate(world, old)
    assert fail_everywhere(world) == {old}


def test_node_that_joined_later_can_reactivate_the_previous_app_as_leader():
    world, old, _ = world_with_two_apps(nodes=2)

    world.join(3)
    world.run(3000)
    world.admin.change(VOTER, 3)
    world.run(6000)
    assert world.admin.transfer(3)
    assert world.run_until_true(lambda: world.leader() == 3, 1000)

    world.run(500)
    reactivate(world, old)


def test_failure_reports_of_former_members_are_neither_kept_nor_counted():
    world = settled_world(1, 3)
    world.admin.app(1)
    world.run(2000)
    apps = world.nodes[world.leader()].apps
    number = apps.running_app

    # Only incarnation 1 of node 2 is a member.
    for incarnation in range(2, 100):
        apps.note_failure(identity(2, incarnation), number)
    world.run(1000)

    assert number
    assert apps.running_app == number
    assert apps._failed_nodes == []


def test_test_app_outlasts_power_cuts_and_leaves_the_rollback_as_it_was():
    # The checks know only the apps that the cluster has committed.
    world, old, new = world_with_two_apps(is_checked=False)
    test_app = packing.pack({"probe": b"async def main(cluster): pass"})
    metadata = world.nodes[1].driver.replica.metadata()

    def run_test_app(number):
        for node in world.alive():
            handler = node.driver.replica.operations[ADMIN_TEST_APP]
            world.admin.touch(node.id, lambda _, handler=handler: handler(0, number))
        assert world.run_until_true(lambda: running_apps(world) == {number or new}, 20_000)

    upload(world, test_app)
    run_test_app(test_app.number)
    for node_id in world.nodes:
        world.crash(node_id)
        world.restart(node_id)
    world.run(10_000)
    assert running_apps(world) == {test_app.number}
    run_test_app(0)

    assert world.nodes[1].driver.replica.metadata() == metadata
    reactivate(world, old)


def test_node_leaves_a_test_that_is_not_renewed_and_a_renewal_begins_none():
    world = World(3, 1, is_checked=False)
    assert world.run_until_true(world.leader, 5000)
    test_app = packing.pack({"probe": b"async def main(cluster): pass"})
    upload(world, test_app)
    handler = world.nodes[1].driver.replica.operations[ADMIN_TEST_APP]

    def request_and_wait(number, for_ms):
        world.admin.touch(1, lambda _: handler(0, number))
        world.run(6000)
        world.hardware.skip(for_ms)
        world.run(6000)

    request_and_wait(test_app.number, TEST_MS - 20_000)
    request_and_wait(RENEW_TEST, TEST_MS - 20_000)
    assert running_apps(world) == {test_app.number}

    request_and_wait(RENEW_TEST, TEST_MS)
    assert running_apps(world) == {0}
    with pytest.raises(ValueError):
        handler(0, RENEW_TEST)
