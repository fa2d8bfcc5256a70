"""Boards die and are replaced, and their owner makes mistakes."""

import json

import pytest

from raftnow.client.protocol import queries
from raftnow.client.protocol.requests import ReadRequest
from raftnow.firmware.apps.settings_files import FLASHED
from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.wire.message import STALE
from tests.support.cli import DEGRADED
from tests.support.cli_deployment import CliDeployment

pytestmark = pytest.mark.costly


@pytest.fixture
def deployment(tmp_path):
    return CliDeployment(tmp_path)


def test_dead_voter_is_reported_until_a_person_removes_it(deployment):
    deployment.lose(3)
    # During this wait, the leader makes the fourth node a voter in place of the dead node "cellar".
    deployment.world.run(32_000)
    report = deployment.run("status", code=DEGRADED)
    assert "3 of 3 voters" in report
    assert "cellar, a learner, is unreachable" in report

    deployment.run("cluster remove cellar", answers="y")
    assert "cellar" not in deployment.run("status")


@pytest.mark.parametrize(
    ("node", "reason"),
    [("44", "there is no node 44"), ("attic", "attic is running"), ("4", "Remove shed")],
)
def test_removal_of_a_wrong_node_changes_nothing(deployment, node, reason):
    deployment.lose(4)

    before = deployment.cluster
    assert reason in deployment.run(f"cluster remove {node}", answers="n", code=1)
    assert deployment.cluster == before
    assert "shed, a learner, is unreachable" in deployment.run("status", code=DEGRADED)


@pytest.mark.parametrize("is_back_ms", [0, 8000])
def test_node_that_was_removed_by_mistake_keeps_its_id_when_it_is_flashed(deployment, is_back_ms):
    cellar = deployment.world.nodes[3]
    deployment.lose(3)
    deployment.run("cluster remove cellar --yes")
    deployment.bring_back(cellar)
    deployment.world.run(is_back_ms)

    deployment.run("flash --yes --name cellar", usb=[cellar.board])

    deployment.world.run(15_000)
    assert "3 cellar" in deployment.run("status")


def test_removal_keeps_the_section_of_a_new_board_that_waits_for_the_id(deployment):
    deployment.lose(4)
    new = deployment.buy()
    # The owner edits the cluster file, so that the lost board's section now describes the new
    # board.
    cluster = deployment.cluster
    cluster.boards[4].mac = new.mac
    cluster.save(deployment.file)
    output = deployment.run("flash", usb=[new])
    assert "another board has its id" in output
    assert "raftnow cluster remove 4" in output

    deployment.run("cluster remove 4", answers="y")
    deployment.world.run(3000)
    assert deployment.cluster.boards[4].mac == new.mac
    assert "4 shed" in deployment.run("status")


def test_flash_asks_before_it_deletes_the_source_of_an_app(deployment, app_file):
    app = app_file("async def main(cluster):\n    pass\n")
    hall = deployment.boards[0]
    hall.files.put("app.py", b"# the only copy")

    output = deployment.run(f"flash --app '{app}'", answers="n", usb=[hall], code=1)
    assert "/app.py, which would run instead of the new app" in output
    assert "app.py" in hall.files.contents

    deployment.run(f"flash --app '{app}'", answers="y", usb=[hall])
    assert "app.py" not in hall.files.contents


def test_restore_names_every_key_that_it_deletes(deployment, tmp_path):
    deployment.run(f"backup '{tmp_path}/empty.json'")
    keys = [f"key_{letter}" for letter in "abcdefghijkl"]
    for key in keys:
        deployment.world.propose(1, set_command(key, 1))
        deployment.world.run(100)

    output = deployment.run(f"restore '{tmp_path}/empty.json'", answers="n", code=1)

    assert [key for key in keys if key not in output] == []


def test_destroy_says_that_it_deletes_the_secret(deployment):
    assert "with the secret" in deployment.run("cluster destroy", answers="n", code=1)
    assert deployment.file.exists()


def test_destroy_leaves_nothing_on_a_board(deployment):
    hall = deployment.boards[0]
    hall.files.put("main.py", b"# starts the firmware")
    deployment.lose(1)
    deployment.boards.append(hall)

    deployment.run("cluster destroy --yes", usb=[hall])

    assert not hall.files.contents


def test_board_of_another_cluster_is_registered_and_wiped_only_after_a_yes(deployment):
    board = deployment.buy()
    board.files.put(FLASHED, b'{"cluster": "next door"}')
    board.files.put("token.txt", b"of the other cluster's app")
    before = deployment.cluster

    assert "nothing was changed" in deployment.run("flash", answers="n", usb=[board], code=1)
    assert deployment.cluster == before

    deployment.run("flash", answers="y", usb=[board])
    assert "token.txt" not in board.files.contents


def test_replaced_board_does_not_rejoin_under_the_name_of_its_successor(deployment):
    old = deployment.world.nodes[3]
    deployment.lose(3)
    deployment.run("cluster remove cellar --yes")
    deployment.run("flash --name cellar", usb=[deployment.buy()])

    deployment.bring_back(old)
    deployment.world.run(8000)

    assert not old.running.replica.is_current()
    report = deployment.run("status", code=DEGRADED)
    assert "nodes 3 and 5 have the same name, cellar" in report
    assert "config push" not in report


@pytest.mark.parametrize("is_asleep", [False, True])
def test_retired_board_is_reported_and_does_not_get_the_id_of_a_member(deployment, is_asleep):
    retired = deployment.world.nodes[4]
    deployment.lose(4)
    deployment.run("cluster remove shed --yes")
    deployment.run("flash --name mailbox --may-be-offline", usb=[deployment.buy()])
    mailbox = deployment.world.nodes[4]
    if is_asleep:
        deployment.lose(4)
    deployment.bring_back(retired)
    deployment.world.run(8000)

    [problem] = json.loads(deployment.run("status --json", code=DEGRADED))["problems"]
    refusal = deployment.run("cluster remove 4 --yes", code=1)

    assert "a retired board, once named shed" in problem["message"]
    assert "'esptool erase-flash'" in problem["hint"]
    assert problem["hint"] in refusal
    _, _, chip_id = deployment.world.nodes[1].raft.configuration.find(4)
    assert chip_id == mailbox.identity.chip_id


def test_member_is_not_taken_for_the_retired_board_that_answers_in_its_place(
    deployment, monkeypatch
):
    retired = deployment.world.nodes[4]
    old_members = retired.raft.configuration.encode()
    deployment.lose(4)
    deployment.run("cluster remove shed --yes")
    deployment.run("flash --name mailbox", usb=[deployment.buy()])
    deployment.bring_back(retired)
    deployment.world.run(8000)
    take_answer = ReadRequest.take_answer

    def take_that_of_the_retired_board(reading, answer):
        is_its_answer = reading.query is queries.MEMBERS and reading.level == STALE
        take_answer(reading, old_members if is_its_answer else answer)

    monkeypatch.setattr(ReadRequest, "take_answer", take_that_of_the_retired_board)

    assert "a retired board, once named shed" in deployment.run("status", code=DEGRADED)


def test_board_that_an_old_file_gave_the_id_of_a_sleeper_gets_another(deployment):
    deployment.run("flash --may-be-offline", usb=[deployment.world.nodes[4].board])
    deployment.lose(4)
    assert "shed may only be asleep" in deployment.run("cluster remove 4", answers="n", code=1)
    new = deployment.buy()
    newest = deployment.cluster
    old = deployment.cluster
    old.boards[4].mac = new.mac
    old.boards[4].name = "garage"
    old.save(deployment.file)
    deployment.run("flash", usb=[new])
    newest.save(deployment.file)

    assert "flash the new board again" in deployment.run("status", code=DEGRADED)
    assert "another board would take the id" in deployment.run("cluster remove 4 --yes", code=1)

    deployment.run("flash --yes --name garage", usb=[new])
    assert "5 garage" in deployment.run("status")


def test_adoption_recovers_the_gateway_and_lists_what_a_silent_node_knows(tmp_path):
    deployment = CliDeployment(tmp_path, features=["gateway"])
    old = deployment.cluster
    lamp = {"component": "light", "brightness": "level"}
    old.gateway |= {"nodes": [2, 3], "entities": {"lamp": lamp}}
    old.save(deployment.file)
    deployment.run("config push --yes")
    deployment.lose(4)
    deployment.file.unlink()

    output = deployment.run("flash", answers="y", usb=deployment.boards[:1])

    assert deployment.cluster.gateway == old.gateway
    assert deployment.cluster.names == {1: "hall", 2: "attic", 3: "cellar"}
    assert "not recovered: the name and own settings of node 4" in output


def test_adoption_replaces_a_file_that_lacks_a_node(deployment):
    cluster = deployment.cluster
    del cluster.boards[4]
    cluster.save(deployment.file)
    assert "adopt the cluster with 'raftnow flash --all" in deployment.run("config push", code=1)

    deployment.file.unlink()
    deployment.run("flash --all", answers="y", usb=deployment.boards[:1])

    deployment.run("config push --yes")


def edit_settings(deployment, **settings):
    cluster = deployment.cluster
    cluster.settings |= settings
    cluster.save(deployment.file)


def test_update_keeps_the_pushed_settings_and_installs_no_others(deployment):
    edit_settings(deployment, ephemeral_s=7)
    deployment.run("config push --yes")
    edit_settings(deployment, ephemeral_s=9)

    deployment.run("update --all")

    deployment.world.run(3000)
    assert [node.config.ephemeral_s for node in deployment.nodes()] == [7] * 4
    edit_settings(deployment, ephemeral_s=7)
    deployment.run("status", code=0)


def test_flash_keeps_the_journal_of_a_node_that_the_file_lists_as_unfinished(deployment):
    """The first run was interrupted just after it had written the config. The node has voted."""
    cluster = deployment.cluster
    cluster.boards[1].is_ready = False
    cluster.save(deployment.file)
    identity = deployment.nodes()[0].raft.identity

    deployment.run("flash", usb=deployment.boards[:1])

    assert deployment.nodes()[0].raft.identity == identity


def test_renamed_cluster_keeps_its_store(deployment):
    deployment.world.propose(1, set_command("key", 1))
    deployment.world.run(500)
    cluster = deployment.cluster
    cluster.name = "garden"
    cluster.save(deployment.file)

    deployment.run("flash --yes")

    assert [node.config.cluster for node in deployment.nodes()] == ["garden"] * 4
    assert list(deployment.world.stores().values()) == [{"key": 1}] * 4


def test_stale_backup_has_the_newest_copy_and_needs_no_leader(deployment, tmp_path):
    hall = deployment.world.nodes[1]
    deployment.lose(1)
    deployment.world.propose(deployment.world.leader(), set_command("key", 1))
    deployment.world.run(4000)
    deployment.lose(2, 3)
    deployment.bring_back(hall)
    path = tmp_path / "backup.json"
    assert "try --stale" in deployment.run(f"backup '{path}'", code=1)

    output = deployment.run(f"backup --stale '{path}'")

    assert "may be missing" in output
    assert json.loads(path.read_text())["values"] == {"key": 1}
