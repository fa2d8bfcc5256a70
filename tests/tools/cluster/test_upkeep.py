"""Boards die, are stolen and are replaced, and their owner makes mistakes."""

import json
import shutil
from dataclasses import replace

import pytest

from raftnow.firmware.apps.settings_files import FLASHED
from raftnow.firmware.flash import nvs
from raftnow.firmware.store.kvstore import set_command
from tests.support.cli import DEGRADED
from tests.support.home import Home

pytestmark = pytest.mark.costly

# Asks, for each unplugged board, whether the board is gone. Then it asks for permission to delete
# files.
LOCK_OUT_COMMAND = "cluster rotate-secret --stolen"
JOINS_WIFI = b"""
import asyncio, network

async def main(cluster):
    network.WLAN().connect("home", "password")
    await asyncio.sleep(3600)
"""


@pytest.fixture
def home(tmp_path):
    return Home(tmp_path)


def test_dead_voter_is_reported_until_a_person_removes_it(home):
    home.lose(3)
    # During this wait, the leader makes the fourth node a voter in place of the dead node "cellar".
    home.world.run(32_000)
    report = home.run("status", code=DEGRADED)
    assert "3 of 3 voters" in report
    assert "cellar, a learner, is silent" in report

    home.run("cluster remove cellar", answers="y")
    assert "cellar" not in home.run("status")


def test_secret_is_rotated_after_a_death_without_deleting_files(home):
    home.lose(4)
    assert "'raftnow cluster remove'" in home.run("cluster rotate-secret", code=1)

    home.run("cluster remove shed", answers="y")
    assert "all boards use the new secret" in home.run("cluster rotate-secret")
    assert home.nodes_with_saved_file() == [1, 2, 3]


def secret_on(board):
    """Return the secret in the config of `board`."""
    return bytes.fromhex(json.load(board.files.open(FLASHED, "rb"))["secret"])


def test_rotation_first_says_that_writes_and_locks_may_pause(home):
    output = home.run("cluster rotate-secret")

    assert "writes and locks may pause until a majority" in output.splitlines()[0]
    assert {secret_on(board) for board in home.boards} == {home.cluster.secret}


def test_status_names_the_boards_that_wait_for_the_new_secret(home):
    hall, attic, _, _ = home.boards
    home.run("cluster rotate-secret", answers="y", usb=[hall], code=1)
    # The collector has the old secret too, so the host cannot reach any node.
    assert "waiting for the new secret: attic, cellar, shed, coll" in home.run("status", code=1)

    home.run("cluster rotate-secret", usb=[home.collector], code=1)
    report = home.run("status", code=1)
    assert "waiting for the new secret: attic, cellar, shed:" in report
    assert "cluster recover" not in report

    home.run("cluster rotate-secret", usb=[attic], code=1)
    report = home.run("status", code=DEGRADED)
    assert "waiting for the new secret: cellar, shed:" in report
    assert "is silent" not in report


@pytest.mark.parametrize("option", ["", "--stolen"])
def test_recovery_is_refused_until_the_waiting_boards_are_declared_lost(home, option):
    hall = home.boards[0]
    home.run(f"cluster rotate-secret --yes {option}", usb=[hall, home.collector], code=1)
    assert home.world.run_until_true(home.world.leader, 5000), "the old majority still runs"

    output = home.run("cluster recover --yes", code=1)
    assert "waiting for the new secret: attic, cellar, shed" in output
    assert home.cluster.generation == 1

    home.lose(2, 3, 4)
    for name in "attic", "cellar", "shed":
        home.run("cluster recover --yes", code=1)
        assert "lost for good" in home.run(f"cluster remove {name}", answers="y")
    home.run("cluster recover --yes")
    assert "all boards use the new secret" in home.run("cluster rotate-secret")


@pytest.mark.parametrize("option", ["", "--stolen"])
def test_board_that_is_removed_during_a_rotation_does_not_keep_the_new_secret(home, option):
    hall, attic, cellar, _ = home.boards
    command = f"cluster rotate-secret --yes {option}"
    home.run(command, usb=[hall, attic, cellar, home.collector], code=1)
    home.lose(3)
    home.run("cluster remove cellar --yes")

    home.run(command)

    assert secret_on(cellar) != home.cluster.secret
    assert {secret_on(board) for board in home.boards} == {home.cluster.secret}


def test_removal_of_a_board_that_never_got_the_new_secret_keeps_that_secret(home):
    home.lose(4)
    home.run("cluster rotate-secret", code=1)
    secret = home.cluster.secret

    home.run("cluster remove shed --yes")
    home.run("cluster rotate-secret")

    assert home.cluster.secret == secret
    home.run("status")


@pytest.mark.parametrize(
    ("node", "reason"),
    [("44", "there is no node 44"), ("attic", "attic is running"), ("4", "Remove shed")],
)
def test_removal_of_a_wrong_node_changes_nothing(home, node, reason):
    home.lose(4)

    before = home.cluster
    assert reason in home.run(f"cluster remove {node}", answers="n", code=1)
    assert home.cluster == before
    assert "shed, a learner, is silent" in home.run("status", code=DEGRADED)


def test_replacement_with_the_same_id_and_name_is_neither_removed_nor_locked_out(home):
    home.lose(4)
    new = home.buy()
    # The name is taken until the lost board has been removed.
    assert "'raftnow cluster remove'" in home.run("flash --name shed", usb=[new], code=1)

    home.run("cluster remove shed", answers="y")
    home.run("flash --name shed", usb=[new])
    assert "shed is running" in home.run("cluster remove 4 --yes", code=1)
    assert "lock it out" not in home.run(LOCK_OUT_COMMAND, answers="y")
    assert "4 shed" in home.run("status")


def test_removal_keeps_the_section_of_a_new_board_that_waits_for_the_id(home):
    home.lose(4)
    new = home.buy()
    # The owner edits the cluster file, so that the lost board's section now describes the new
    # board.
    cluster = home.cluster
    cluster.boards[4].chip = new.mac
    cluster.save(home.file)
    # Delay the automatic replacement, or the cluster would swap the lost board for the new one by
    # itself.
    for node in home.nodes():
        node.raft.settings.replace_ms = 600_000
    assert "another board has its id" in home.run("flash", usb=[new])

    home.run("cluster remove 4", answers="y")
    home.world.run(3000)
    assert home.cluster.boards[4].chip == new.mac
    assert "4 shed" in home.run("status")


def test_declined_lock_out_changes_nothing(home):
    home.lose(4)

    before = home.cluster
    # The owner confirms that the lost node is gone, but declines the deletion of files.
    output = home.run(LOCK_OUT_COMMAND, answers="yn", code=1)

    assert "all other files of hall, attic, cellar" in output
    assert home.cluster == before
    assert home.nodes_with_saved_file() == [1, 2, 3]


def test_lock_out_with_one_cable_asks_before_each_deletion(home):
    hall, attic, cellar, _ = home.boards
    # Of the four unplugged boards, only the last (shed) is gone. The final "y" allows the deletion.
    output = home.run(LOCK_OUT_COMMAND, answers="nnnyy", usb=[hall], code=1)
    assert "waiting for the new secret: attic, cellar" in output

    # Both commands continue the lock-out, so both ask before they delete the files of the next
    # board.
    for command in "flash", "cluster rotate-secret":
        assert "all other files of attic" in home.run(command, answers="n", usb=[attic], code=1)
    assert home.nodes_with_saved_file() == [2, 3, 4]

    # Finishing the lock-out creates no further secret.
    secret = home.cluster.secret
    home.run(LOCK_OUT_COMMAND + " --yes", usb=[attic, cellar, home.collector])
    assert home.cluster.secret == secret
    assert home.cluster.node_ids == {1, 2, 3}


def test_theft_of_a_board_with_the_new_secret_begins_the_lock_out_again(home):
    home.lose(4)
    # The collector is unplugged but not gone ("n"), so this lock-out stays unfinished.
    home.run(LOCK_OUT_COMMAND, answers="nyy", usb=home.boards, code=1)
    secret = home.cluster.secret

    # Now node 3 is stolen too. It already has the new secret.
    home.lose(3)
    home.run(LOCK_OUT_COMMAND, answers="yy")

    assert home.cluster.secret != secret


def test_stolen_majority_is_locked_out_before_the_recovery(home):
    home.lose(2, 3)
    # The owner confirms that both nodes are gone, and allows the deletion of files.
    assert "'raftnow cluster recover'" in home.run(LOCK_OUT_COMMAND, answers="yyy", code=1)

    home.run("cluster recover", answers="y")
    assert "all boards use the new secret" in home.run("cluster rotate-secret")


def test_recovery_refuses_an_earlier_board_that_had_the_same_id(home):
    # `earlier` has a copy of node 1's configuration, as if it had once been that node.
    earlier = home.buy()
    earlier.files.put(FLASHED, home.boards[0].files.open(FLASHED, "rb").read())
    home.lose(2, 3, 4)
    before = home.cluster

    output = home.run("cluster recover", answers="y", usb=[earlier], code=1)

    assert "has been replaced" in output
    assert home.cluster == before


def test_boards_that_a_recovery_leaves_behind_are_reported_until_they_are_removed(home):
    home.lose(3, 4)
    home.run("cluster remove 3", answers="y")
    home.lose(2)
    assert "changes that reached only attic" in home.run("cluster recover", answers="y")
    assert "shed is in the cluster file" in home.run("status", code=DEGRADED)

    home.run("cluster remove attic", answers="y")
    home.run("cluster remove shed", answers="y")
    home.run("status", code=0)


def test_flash_asks_before_it_deletes_the_source_of_an_app(home, app_file):
    app = app_file("async def main(cluster):\n    pass\n")
    hall = home.boards[0]
    hall.files.put("app.py", b"# the only copy")

    assert "Delete it?" in home.run(f"flash --app '{app}'", answers="n", usb=[hall], code=1)
    assert "app.py" in hall.files.contents


def test_restore_names_every_key_that_it_deletes(home, tmp_path):
    home.run(f"backup '{tmp_path}/empty.json'")
    keys = [f"key_{letter}" for letter in "abcdefghijkl"]
    for key in keys:
        home.world.propose(1, set_command(key, 1))
        home.world.run(100)

    output = home.run(f"restore '{tmp_path}/empty.json'", answers="n", code=1)

    assert [key for key in keys if key not in output] == []


def test_destroy_says_that_it_deletes_the_secret(home):
    assert "with the secret" in home.run("cluster destroy --force", answers="n", code=1)
    assert home.file.exists()


def test_destroy_leaves_only_the_firmware_on_a_board(home):
    hall = home.boards[0]
    hall.files.put("main.py", b"# starts the firmware")
    home.lose(1)
    hall.node = None  # A Home does not let a command erase the journal of a node.
    home.boards.append(hall)

    home.run("cluster destroy --yes", usb=[hall], code=1)

    assert list(hall.files.contents) == ["main.py"]


def test_board_of_another_cluster_is_registered_and_wiped_only_after_a_yes(home):
    board = home.buy()
    board.files.put(FLASHED, b'{"cluster": "next door"}')
    board.files.put("token.txt", b"of the other cluster's app")
    before = home.cluster

    assert "nothing was changed" in home.run("flash", answers="n", usb=[board], code=1)
    assert home.cluster == before

    home.run("flash", answers="y", usb=[board])
    assert "token.txt" not in board.files.contents


@pytest.mark.parametrize("is_recovered", [False, True])
def test_replaced_board_does_not_rejoin_under_the_name_of_its_successor(home, is_recovered):
    old = home.world.nodes[3]
    home.lose(3)
    if is_recovered:
        home.lose(2)
        home.run("cluster recover --yes")
    home.run("cluster remove cellar --yes")
    home.run("flash --name cellar", usb=[home.buy()])

    home.bring_back(old)
    home.world.run(8000)

    assert not old.running.replica.is_current()
    report = home.run("status", code=DEGRADED)
    assert "nodes 3 and 5 have the same name, cellar" in report
    assert "config push" not in report


def test_recovery_names_a_silent_learner_too(home):
    home.lose(2, 3, 4)

    output = home.run("cluster recover", answers="n", code=1)

    assert "changes that reached only attic, cellar, shed are lost" in output


@pytest.mark.parametrize("delay_s", [0, 10, 20, 30])
@pytest.mark.nightly
def test_recovery_waits_for_a_survivor_that_is_away_at_its_router(tmp_path, delay_s):
    """Without a leader, a node spends most of its time on the channel of its app's router."""
    home = Home(tmp_path, features=["wifi"], app=JOINS_WIFI)
    world = home.world
    cellar = world.nodes[3]
    home.lose(3)
    world.propose(world.leader(), set_command("key", "committed"))
    world.run(1000)
    home.lose(1, 2)
    home.wifi.set_router(home.cluster.channel + 5)
    home.bring_back(cellar)
    world.run(15_000 + 1000 * delay_s)

    output = home.run("cluster recover --yes", usb=[cellar.board], code=1)

    assert "connect node 4, which has the newest data" in output


def test_adoption_recovers_the_gateway_and_lists_what_a_silent_node_knows(tmp_path):
    home = Home(tmp_path, features=["gateway"])
    old = home.cluster
    lamp = {"component": "light", "brightness": "level"}
    old.gateway |= {"nodes": [2, 3], "entities": {"lamp": lamp}}
    old.save(home.file)
    home.run("config push --yes")
    home.lose(4)
    home.file.unlink()

    output = home.run("flash", answers="y", usb=home.boards[:1])

    assert home.cluster.gateway == old.gateway
    assert home.cluster.names == {1: "hall", 2: "attic", 3: "cellar"}
    assert "not recovered: the name and own settings of node 4" in output


def edit_settings(home, **settings):
    cluster = home.cluster
    cluster.settings |= settings
    cluster.save(home.file)


@pytest.mark.parametrize("command", ["cluster rotate-secret", "update --all"])
def test_command_keeps_the_pushed_settings_and_installs_no_others(home, command):
    edit_settings(home, ephemeral_s=7)
    home.run("config push --yes")
    edit_settings(home, ephemeral_s=9)

    home.run(command)

    home.world.run(3000)
    assert [node.config.ephemeral_s for node in home.nodes()] == [7] * 4
    edit_settings(home, ephemeral_s=7)
    home.run("status", code=0)


def test_node_that_has_missed_a_push_does_not_fail_on_it_after_a_rotation(home):
    """The bundle of that push is sealed with the old secret."""
    shed = home.world.nodes[4]
    home.lose(4)
    edit_settings(home, ephemeral_s=7)
    home.run("config push --yes")
    home.boards.append(shed.board)

    home.world.links.partition([[shed.id]])  # Otherwise it would catch up with the old secret.
    output = home.run("cluster rotate-secret", answers="y", usb=[shed.board], code=1)
    home.world.links.heal()
    home.run("cluster rotate-secret")

    home.world.run(10_000)
    assert "shed has the new secret. Its settings differ" in output
    assert shed.identity.numbers.get(nvs.TRIAL) == 0
    home.run("config push --yes")
    assert shed.config.ephemeral_s == 7


def test_rotation_asks_first_unless_a_majority_is_plugged_in(home):
    hall, attic, _, shed = home.boards
    before = home.cluster

    # The shed has no vote.
    output = home.run("cluster rotate-secret", answers="n", usb=[hall, shed], code=1)

    assert "Only 1 of 3 voters are plugged in" in output
    assert home.cluster == before
    assert "Continue?" not in home.run("cluster rotate-secret", usb=[hall, attic], code=1)


def test_recovery_with_an_old_copy_is_refused_while_a_majority_has_another_secret(home, tmp_path):
    hall, attic, cellar, _ = home.boards
    shutil.copy(home.file, tmp_path / "old.toml")
    home.run("cluster rotate-secret", usb=[hall, attic], code=1)
    home.world.run(3000)
    shutil.copy(tmp_path / "old.toml", home.file)

    output = home.run("cluster recover --yes", usb=[cellar], code=1)

    assert "running with another secret" in output
    assert home.cluster.generation == 1
    assert "leads generation 2" in home.run("cluster recover --yes --ignore-others", usb=[cellar])


def test_recovery_with_an_old_copy_is_refused_after_a_later_recovery(home, tmp_path):
    """Both recoveries would begin generation 2, with different logs."""
    cellar = home.world.nodes[3]
    shutil.copy(home.file, tmp_path / "old.toml")
    home.lose(2, 3, 4)
    home.run("cluster recover --yes")
    shutil.copy(tmp_path / "old.toml", home.file)
    home.world.air.cut(home.world.nodes[1].mac, cellar.mac)  # Otherwise the cellar would rejoin.
    home.bring_back(cellar)

    output = home.run("cluster recover --yes", usb=[cellar.board], code=1)

    assert "after a later recovery" in output


def test_rotation_with_an_old_copy_ends_when_the_owner_declines(home, tmp_path):
    shutil.copy(home.file, tmp_path / "old.toml")
    home.run("cluster rotate-secret", answers="y", usb=home.boards[:1], code=1)
    shutil.copy(tmp_path / "old.toml", home.file)
    before = home.cluster

    output = home.run("cluster rotate-secret", answers="n", code=1)

    assert "may be an old copy" in output
    assert home.cluster == before


@pytest.mark.parametrize("command", ["flash", "cluster rotate-secret"])
def test_copy_from_an_unfinished_lock_out_restores_no_old_secret_unasked(home, tmp_path, command):
    home.run(LOCK_OUT_COMMAND, answers="nnny", usb=home.boards[:2], code=1)
    shutil.copy(home.file, tmp_path / "old.toml")
    home.run("cluster rotate-secret --yes")  # This one finishes the lock-out.
    home.run("cluster rotate-secret")
    newest = home.cluster
    shutil.copy(tmp_path / "old.toml", home.file)

    output = home.run(command, answers="n", usb=[home.boards[2]], code=1)

    assert "may be an old copy" in output
    assert home.boards[2].has_secret_of(newest)


def test_lock_out_keeps_no_generation_that_a_thief_has_written(home):
    board = home.boards[0]
    config = json.load(board.files.open(FLASHED, "rb"))
    board.files.put(FLASHED, json.dumps(config | {"generation": 7}).encode())

    home.run(LOCK_OUT_COMMAND + " --yes")

    assert json.load(board.files.open(FLASHED, "rb")).get("generation", 1) == 1


@pytest.mark.parametrize("command, code", [("flash", 0), (LOCK_OUT_COMMAND, 1)])
@pytest.mark.parametrize("has_config", [True, False])
def test_command_after_an_interrupted_recovery_keeps_the_data(home, command, code, has_config):
    home.world.propose(1, set_command("key", 1))
    home.world.run(500)
    home.lose(2, 3, 4)
    # The recovery has changed the file, and then the cable was pulled.
    replace(home.cluster, generation=2).save(home.file)
    if not has_config:
        home.boards[0].files.remove(FLASHED)

    output = home.run(command, answers="yyyy", code=code)

    assert "leads generation 3" in home.run("cluster recover --yes")
    assert home.nodes()[0].running.state_machine.get("key") == 1
    assert "missed the recovery" in output


def test_interrupted_recovery_is_undone_in_the_file_if_the_majority_is_back(home):
    replace(home.cluster, generation=2).save(home.file)
    assert "is the leader" in home.run("cluster recover --yes", code=1)

    replace(home.cluster, generation=1).save(home.file)

    assert "healthy" in home.run("status")


def test_flash_keeps_the_journal_of_a_node_that_the_file_lists_as_unfinished(home):
    """The first run was interrupted just after it had written the config. The node has voted."""
    cluster = home.cluster
    cluster.boards[1].is_ready = False
    cluster.save(home.file)
    identity = home.nodes()[0].raft.identity

    home.run("flash", usb=home.boards[:1])

    assert home.nodes()[0].raft.identity == identity


def test_renamed_cluster_keeps_its_store(home):
    home.world.propose(1, set_command("key", 1))
    home.world.run(500)
    cluster = home.cluster
    cluster.name = "garden"
    cluster.save(home.file)

    home.run("flash --yes")

    assert [node.config.cluster for node in home.nodes()] == ["garden"] * 4
    assert list(home.world.stores().values()) == [{"key": 1}] * 4


def test_stale_backup_has_the_newest_copy_and_needs_no_leader(home, tmp_path):
    hall = home.world.nodes[1]
    home.lose(1)
    home.world.propose(home.world.leader(), set_command("key", 1))
    home.world.run(4000)
    home.lose(2, 3)
    home.bring_back(hall)
    path = tmp_path / "backup.json"
    assert "try --stale" in home.run(f"backup '{path}'", code=1)

    output = home.run(f"backup --stale '{path}'")

    assert "may be missing" in output
    assert json.loads(path.read_text())["values"] == {"key": 1}


def test_status_asks_for_a_third_board_if_one_of_two_nodes_votes(home):
    home.lose(2, 3)
    home.run("cluster recover --yes", usb=home.boards[:1])
    home.world.run(5000)

    assert "flash a third board" in home.run("status", code=DEGRADED)


def test_command_warns_if_only_silent_nodes_may_know_the_time(home):
    home.run("cluster rotate-secret --yes", usb=[home.boards[0], home.collector], code=1)

    assert "the time of day may be lost" in home.run("flash", usb=home.boards[1:])
