"""How `raftnow flash` ends, and how a board becomes the collector and a node again."""

import contextlib
import time
from dataclasses import replace

import pytest

from raftnow.client.config.cluster_config import editing
from raftnow.client.config.node_settings import json_for_board
from raftnow.client.connection.link import Link
from raftnow.client.connection.tasks import complete
from raftnow.client.operations.members import current_members
from raftnow.raft.wire.message import VOTER
from raftnow.tools.flasher.hardware.serial import SerialBoard
from raftnow.tools.flasher.reporter import ConsoleReporter
from tests.rigs.network.ports import free_udp_port
from tests.support.harness.waiting import WAIT_S
from tests.support.usb_testbed import idle, linked_node, timed_write, usb_testbed
from tests.tools.flasher.usb_boards import UsbBoard
from tests.tools.selftest.owner import owner_in

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards")]

ROUTER = {"ssid": "home", "key": "eight letters"}


@pytest.fixture
def testbed(tmp_path):
    with usb_testbed(3, tmp_path) as testbed:
        testbed.run("flash", "--all", "--yes")
        yield testbed


def make_collector(testbed, *options, code=0):
    testbed.edit(
        collector_address="127.0.0.1"
    )  # A virtual collector must be reachable from this host only.
    return testbed.run("flash", "--role", "collector", *options, code=code)


def members(testbed):
    with Link.to(testbed.cluster) as link:
        return complete(current_members(link))


@pytest.mark.parametrize(
    "count, nodes, tolerance",
    [
        (1, "1 node: node 1.", "tolerates no failure"),
        (2, "2 nodes: node 1, node 2.", "tolerates no failure"),
        (3, "3 nodes: node 1, node 2, node 3.", "tolerates the failure of 1 of its 3 voters"),
    ],
)
@pytest.mark.nightly
def test_flash_ends_with_a_summary_of_the_cluster(tmp_path, count, nodes, tolerance):
    with usb_testbed(count, tmp_path) as testbed:
        output = testbed.run("flash", "--all", "--yes")
        with testbed.link() as link:
            leader = complete(link.wait_leader(WAIT_S))

    assert nodes in output
    assert f"The leader is node {leader}, as seen through node" in output
    assert tolerance in output
    assert ("some only charge" in output) == (count < 3)
    assert "raftnow viewer" in output
    assert "\n! " not in output, "no line reports a problem"


def test_flash_reports_a_cluster_that_does_not_form(tmp_path):
    with usb_testbed(3, tmp_path) as testbed:
        testbed.boards.air.partition([["1"], ["2"], ["3"]])

        output = testbed.run("flash", "--all", "--yes", code=1)

    assert "There is no leader" in output
    assert "Move the boards closer together" in output
    assert "use a powered hub" in output


@pytest.mark.nightly
def test_with_one_cable_the_only_voter_does_not_become_the_collector(tmp_path):
    with usb_testbed(0, tmp_path) as testbed:
        # The boards are flashed in turn at one socket, so only the first becomes a voter.
        for _ in range(3):
            board = testbed.add()
            testbed.sockets[board] = "1-1"
            output = testbed.run("flash", "--all", "--yes")
            testbed.unplug(board)
        testbed.plug(1)

        error = make_collector(testbed, "--yes", code=1)

    # `output` comes from flashing the third board. The other two were unplugged at the time.
    assert "unreachable: node 1, node 2. That is expected" in output
    assert "warning" not in output
    assert "the cluster's only voter" in error


def test_spare_board_becomes_the_collector_and_is_preferred_to_usb(testbed):
    boots = testbed.boots()
    collector = testbed.add()

    output = make_collector(testbed, "--yes")

    assert "Join its Wi-Fi network 'raftnow test'" in output
    assert "only charge" not in output
    assert testbed.boots()[:3] == boots, "the three nodes have not restarted"

    with testbed.link() as link:
        idle(link, 3)
        assert link.transport.via() == "the collector at 127.0.0.1"

        # Without the collector, the link falls back to a node on USB within 3 s.
        testbed.unplug(collector)
        assert timed_write(link, 1) < 3
        assert linked_node(link)

        # The collector returns and the nodes leave USB, so the link goes back to the collector.
        testbed.plug(collector)
        testbed.unplug(1, 2, 3, keeps_power=True)
        timed_write(link, 2)
        assert link.transport.via() == "the collector at 127.0.0.1"


def test_cable_is_suspected_if_only_nodes_are_found_for_the_collector(testbed):
    assert "some only charge" in make_collector(testbed, code=1)

    testbed.unplug(2, 3, keeps_power=True)
    assert "some only charge" in make_collector(testbed, code=1)
    assert "only charge" not in make_collector(testbed, "--port", testbed.port(1), code=1)


def test_silent_node_is_not_taken_for_a_spare_board(testbed):
    testbed.boards.kill("3")

    assert "Which board should become the collector?" in make_collector(testbed, "--yes", code=1)


@contextlib.contextmanager
def erasable_cluster(count, folder):
    """Provide the Owner of `count` nodes that have bootloaders, as a whole erasure needs."""
    with owner_in(folder) as owner:
        owner.set_up([UsbBoard] * count)
        replace(owner.cluster, collector_port=free_udp_port()).save(owner.file)
        yield owner


@pytest.mark.nightly
@pytest.mark.needs("images")
def test_node_becomes_the_collector_after_a_warning_and_then_a_node_again(tmp_path, monkeypatch):
    words = "flash", "--role", "collector"
    with erasable_cluster(3, tmp_path) as owner:
        output = owner.run(*words, "--yes", code=1)
        assert "one node's USB cable is enough. Which board should become the collector?" in output
        # The user chooses the third board, but without --yes cannot confirm the warning.
        monkeypatch.setattr(ConsoleReporter, "choose", lambda *_: owner.usb_host.port("board3"))
        assert "the cluster tolerates no failure" in owner.run(*words, code=1)

        assert "node 3 has left the cluster" in owner.run(*words, "--yes")
        assert members(owner) == {1: VOTER, 2: VOTER}
        # Flashing all boards keeps their roles.
        assert "raftnow: collector" in owner.run("flash", "--all", "--yes")

        # The third board becomes a node again, with the new id 4.
        assert "raftnow: node 4, up" in owner.run("flash", "--role", "node", names=["board3"])
        assert members(owner).keys() == {1, 2, 4}


@pytest.mark.parametrize("board", [1, 2])
@pytest.mark.repeated(daily_cases=1)
@pytest.mark.needs("images")
def test_cluster_of_two_keeps_working_when_either_voter_becomes_the_collector(tmp_path, board):
    with erasable_cluster(2, tmp_path) as owner:
        owner.run("flash", "--role", "collector", "--yes", names=[f"board{board}"])

        (other,) = {1, 2} - {board}
        assert members(owner) == {other: VOTER}


@pytest.mark.nightly
def test_channel_that_the_access_point_cannot_use_is_rejected_or_reported(testbed):
    # A real cluster can end up on channel 12 by following its router.
    testbed.run("cluster", "set-channel", 12)
    testbed.add()
    make_collector(testbed, "--yes")
    testbed.unplug(1, 2, 3, keeps_power=True)
    time.sleep(5)

    assert "choose a channel from 1 to 11" in testbed.run("cluster", "set-channel", 13, code=1)
    assert "the cluster is on channel 12" in testbed.run("status", code=1)


def test_cluster_is_not_moved_away_from_the_router_of_its_collector_except_by_cable(testbed):
    collector = testbed.add(wifi=ROUTER | {"channel": 1})
    testbed.edit(
        collector_wifi_mode="station",
        collector_ssid=ROUTER["ssid"],
        collector_password=ROUTER["key"],
    )
    testbed.unplug(1, 2, 3, keeps_power=True)
    make_collector(testbed, "--yes")

    assert "change the router's channel" in testbed.run("cluster", "set-channel", 6, code=1)

    testbed.unplug(collector)
    testbed.boards.kill("1")
    testbed.plug(1)
    assert "the leader begins" in testbed.run("cluster", "set-channel", 6)


@pytest.mark.parametrize("channel", [6, 11])
@pytest.mark.nightly
def test_station_collector_calls_the_cluster_to_its_channel_only_once(testbed, channel):
    """The collector's restart must not cause a second channel change.

    A channel change is a log entry, so it would advance the applied index.
    """
    collector = testbed.add(wifi=ROUTER | {"channel": channel})
    testbed.edit(
        collector_wifi_mode="station",
        collector_ssid=ROUTER["ssid"],
        collector_password=ROUTER["key"],
    )
    testbed.unplug(1, 2, 3, keeps_power=True)

    make_collector(testbed, "--yes")

    with testbed.link() as link:
        assert complete(link.wait_leader(timeout_s=15))
        # Wait out the minimum pause of 10 s between two channel changes.
        idle(link, 11)
        index = complete(link.read(link.leader(), WAIT_S)).applied_index
        testbed.boards.restart(str(collector))
        idle(link, 8)
        assert (
            complete(link.read(complete(link.wait_leader(timeout_s=1)), WAIT_S)).applied_index
            == index
        )

    # When it hears no node, `status` explains what the collector is doing.
    for node in "123":
        testbed.boards.kill(node)
    assert f"on its router's channel {channel}, and calls the nodes" in testbed.run(
        "status", code=1
    )


@pytest.mark.parametrize("command", ["update", "flash"])
@pytest.mark.nightly
def test_collector_with_the_deleted_config_of_a_node_is_erased_once(tmp_path, command):
    def copies_of_secret():
        flash = owner.usb_host.boards.image("board2").read_bytes()
        return flash.count(owner.cluster.secret.hex().encode())

    with owner_in(tmp_path) as owner:
        for _ in range(2):
            owner.usb_host.add()
        owner.run("flash", "--all", "--yes")
        with editing(owner.file) as cluster:
            cluster.collector_address = "127.0.0.1"
            cluster.collector_port = free_udp_port()
        owner.run("flash", "--yes", "--role", "collector", names=["board2"])
        with SerialBoard(owner.usb_host.port("board2")) as board:
            board.write("/old.json", json_for_board(owner.cluster.node_config(1)))
            board.delete("/old.json")
        assert copies_of_secret()

        first = owner.run(command, "--yes", names=["board2"], version=1)
        assert not copies_of_secret()
        second = owner.run(command, names=["board2"], version=1)

    assert "still has a node's secret" in first
    assert "erase" not in second


def test_hint_on_use_port_excepts_a_silent_collector(testbed):
    testbed.unplug(1, 2, 3)
    testbed.add()
    make_collector(testbed, "--yes")
    testbed.edit(collector_port=free_udp_port())

    error = testbed.run("status", code=1)

    assert "plug a node" in error
    assert "is a node and not the collector, run" in error  # Its adapter has no serial number.
