"""The cluster file is lost, and `raftnow flash` rebuilds it from the running cluster."""

import pytest

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.connection.tasks import complete
from raftnow.client.operations.members import current_members
from raftnow.raft.wire.message import VOTER
from raftnow.tools.flasher.hardware import provision
from raftnow.tools.flasher.hardware.serial import SerialBoard
from tests.rigs.virtual.boards import VirtualBoards
from tests.support.cli import output_of
from tests.support.cli_deployment import terminal
from tests.support.usb_testbed import usb_testbed
from tests.tools.flasher.fake_host import UsbHost
from tests.tools.selftest.owner import owner_in

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards")]


@pytest.fixture
def testbed(tmp_path):
    with usb_testbed(3, tmp_path) as testbed:
        testbed.run("flash", "--all", "--yes")
        testbed.run("set", "total", 4711)
        yield testbed


def flash(testbed, answers, code=0):
    """Run `raftnow flash --all`. The first of the `answers` is about the unknown ports."""
    with terminal():
        return output_of(
            "flash", "--all", "--cluster", testbed.file, code=code, typed="\n".join(answers)
        )


def files_on(testbed, board):
    with SerialBoard(testbed.port(board)) as serial_board:
        return {
            path: serial_board.read(path) for path in serial_board.files() if "reserve" not in path
        }


def test_adopted_cluster_keeps_its_store_its_members_and_its_pushed_settings(testbed):
    old = testbed.cluster
    old.settings["ephemeral_s"] = 7
    old.boards[1].txpower = 8
    old.boards[2].name = "shed"
    old.save(testbed.file)
    testbed.run("config", "push", "--yes")
    old = testbed.cluster
    files = files_on(testbed, 1)
    testbed.unplug(3, keeps_power=True)
    testbed.file.unlink()

    output = flash(testbed, "yy")

    new = testbed.cluster
    assert "not recovered" in output
    assert testbed.file.name in testbed.file.with_name(".gitignore").read_text()
    assert files_on(testbed, 1) == files
    for node in 1, 2, 3:
        # No board may found the cluster again.
        assert new.node_config(node) == old.node_config(node) | {"voters": []}
    assert "healthy" in testbed.run("status")

    # The board that was not plugged in is recognized later, and keeps its id and its vote.
    testbed.sockets[3] = "1-3"
    testbed.boards.restart("3")
    assert "node 3" in flash(testbed, "y")
    assert [board.mac for board in testbed.cluster.boards] == [board.mac for board in old.boards]
    assert "4711" in testbed.run("get", "total")
    with testbed.link() as link:
        assert complete(current_members(link)) == {1: VOTER, 2: VOTER, 3: VOTER}


@pytest.mark.nightly
@pytest.mark.needs("images")
def test_declining_writes_nothing(tmp_path):
    with owner_in(tmp_path) as owner:
        board = owner.usb_host.add()
        owner.run("flash", "--yes")
        owner.file.unlink()
        before = bytes(board.flash.data)

        with terminal():
            output = output_of("flash", "--cluster", owner.file, typed="y\nn\nn", code=1)

        assert "nothing was changed" in output
        assert not owner.file.exists()
        assert board.flash.data == before
        with SerialBoard(owner.usb_host.port("board1")) as serial_board:
            assert provision.config_of(serial_board)


@pytest.mark.nightly
@pytest.mark.needs("images")
def test_new_cluster_needs_a_second_yes(tmp_path):
    """The board is erased, so unlike those of the testbed it needs a bootloader."""
    file = tmp_path / "cluster.toml"
    with VirtualBoards(tmp_path / "boards") as boards, UsbHost(boards) as usb_host:
        usb_host.add()
        usb_host.run("flash", "--yes", "--cluster", file)
        old = ClusterConfig.load(file)
        file.unlink()

        with terminal():
            output = output_of("flash", "--all", "--cluster", file, typed="y\nn\ny")

    assert "Adopt it?" in output
    assert "erase, flash as node 1" in output
    assert ClusterConfig.load(file).secret != old.secret


@pytest.mark.nightly
def test_cluster_without_a_leader_is_not_adopted(testbed):
    testbed.unplug(2, 3)
    testbed.file.unlink()

    assert "no leader" in flash(testbed, "yy", code=1)
    assert not testbed.file.exists()


@pytest.mark.nightly
def test_boards_with_different_secrets_are_not_adopted(testbed):
    with SerialBoard(testbed.port(3)) as board:
        provision.provision(board, {}, testbed.cluster.successor().node_config(3))
    testbed.file.unlink()

    assert "differ in their secret" in flash(testbed, "yy", code=1)
    assert not testbed.file.exists()


@pytest.mark.nightly
def test_board_whose_config_lacks_a_field_is_named_as_damaged(testbed):
    config = testbed.cluster.node_config(2)
    del config["cluster_id"]
    with SerialBoard(testbed.port(2)) as board:
        provision.provision(board, {}, config)
    testbed.unplug(1, 3, keeps_power=True)
    testbed.file.unlink()

    assert f"{testbed.port(2)} is damaged" in flash(testbed, "yy", code=1)
    assert not testbed.file.exists()
