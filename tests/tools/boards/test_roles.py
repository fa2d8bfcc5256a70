"""How `raftnow flash` ends, and how a board becomes the collector and a node again."""

import time

import pytest

from raftnow.raft.wire.message import VOTER
from raftnow.tools.boards.reporter import ConsoleReporter
from tests.support.desk import desk_with, idle, linked_node, timed_write
from tests.support.harness.waiting import WAIT_S

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards")]

ROUTER = {"ssid": "home", "key": "eight letters"}


@pytest.fixture
def desk(tmp_path):
    with desk_with(3, tmp_path) as desk:
        desk.run("flash", "--all", "--yes")
        yield desk


def make_collector(desk, *options, code=0):
    desk.edit(host="127.0.0.1")  # A virtual collector must be reachable from this host only.
    return desk.run("flash", "--role", "collector", *options, code=code)


def members(desk):
    with desk.link() as link:
        return link.current_members()


@pytest.mark.parametrize(
    "count, nodes, tolerance",
    [
        (1, "1 node: node 1.", "No voter may fail"),
        (2, "2 nodes: node 1, node 2.", "No voter may fail"),
        (3, "3 nodes: node 1, node 2, node 3.", "1 of the 3 voters may fail"),
    ],
)
@pytest.mark.nightly
def test_flash_ends_with_a_summary_of_the_cluster(tmp_path, count, nodes, tolerance):
    with desk_with(count, tmp_path) as desk:
        output = desk.run("flash", "--all", "--yes")
        with desk.link() as link:
            leader = link.wait_leader(WAIT_S)

    assert nodes in output
    assert f"The leader is node {leader}, as seen through node" in output
    assert tolerance in output
    assert "raftnow viewer" in output
    assert "\n! " not in output, "no line reports a problem"


def test_flash_reports_a_cluster_that_does_not_form(tmp_path):
    with desk_with(3, tmp_path) as desk:
        desk.boards.air.partition([["1"], ["2"], ["3"]])

        output = desk.run("flash", "--all", "--yes", code=1)

    assert "There is no leader" in output
    assert "use a powered hub" in output


def test_with_one_cable_the_only_voter_does_not_become_the_collector(tmp_path):
    with desk_with(0, tmp_path) as desk:
        # The boards are flashed in turn at one socket, so only the first becomes a voter.
        for _ in range(3):
            board = desk.add()
            desk.sockets[board] = "1-1"
            output = desk.run("flash", "--all", "--yes")
            desk.unplug(board)
        desk.plug(1)

        error = make_collector(desk, "--yes", code=1)

    # `output` comes from flashing the third board. The other two were unplugged at the time.
    assert "node 1, node 2 cannot be heard. That is to be expected" in output
    assert "warning" not in output
    assert "the cluster's only voter" in error


def test_spare_board_becomes_the_collector_and_is_preferred_to_usb(desk):
    boots = desk.boots()
    collector = desk.add()

    output = make_collector(desk, "--yes")

    assert "Join its Wi-Fi network 'raftnow desk'" in output
    assert desk.boots()[:3] == boots, "the three nodes have not restarted"

    with desk.link() as link:
        idle(link, 3)
        assert link.via() == "the collector at 127.0.0.1"

        # Without the collector, the link falls back to a node on USB within 3 s.
        desk.unplug(collector)
        assert timed_write(link, 1) < 3
        assert linked_node(link)

        # The collector returns and the nodes leave USB, so the link goes back to the collector.
        desk.plug(collector)
        desk.unplug(1, 2, 3, keeps_power=True)
        timed_write(link, 2)
        assert link.via() == "the collector at 127.0.0.1"


def test_silent_node_is_not_taken_for_a_spare_board(desk):
    desk.boards.kill("3")

    assert "Which board should become the collector?" in make_collector(desk, "--yes", code=1)


@pytest.mark.nightly
def test_node_becomes_the_collector_after_a_warning_and_then_a_node_again(desk, monkeypatch):
    output = make_collector(desk, "--yes", code=1)
    assert "one node's USB cable is enough. Which board should become the collector?" in output
    # The user chooses the third board, but without --yes cannot confirm the warning.
    monkeypatch.setattr(ConsoleReporter, "choose", lambda _, question, ports: [*ports][2])
    assert "the cluster survives no failure" in make_collector(desk, code=1)

    assert "node 3 has left the cluster" in make_collector(desk, "--yes")
    assert members(desk) == {1: VOTER, 2: VOTER}
    # Flashing all boards keeps their roles.
    assert "raftnow: collector" in desk.run("flash", "--all", "--yes")

    # The third board becomes a node again, with the new id 4.
    assert "raftnow: node 4, up" in desk.run("flash", "--port", desk.port(3), "--role", "node")
    assert members(desk).keys() == {1, 2, 4}


@pytest.mark.parametrize("board", [1, 2])
def test_cluster_of_two_keeps_working_when_either_voter_becomes_the_collector(tmp_path, board):
    with desk_with(2, tmp_path) as desk:
        desk.run("flash", "--all", "--yes")

        make_collector(desk, "--port", desk.port(board), "--yes")

        (other,) = {1, 2} - {board}
        assert members(desk) == {other: VOTER}


def test_channel_that_the_access_point_cannot_use_is_rejected_or_reported(desk):
    # A real cluster can end up on channel 12 by following its router.
    desk.run("cluster", "set-channel", 12)
    desk.add()
    make_collector(desk, "--yes")
    desk.unplug(1, 2, 3, keeps_power=True)
    time.sleep(5)

    assert "choose a channel from 1 to 11" in desk.run("cluster", "set-channel", 13, code=1)
    assert "the cluster is on channel 12" in desk.run("status", code=1)


def test_cluster_is_not_moved_away_from_the_router_of_its_collector_except_by_cable(desk):
    collector = desk.add(wifi=ROUTER | {"channel": 1})
    desk.edit(link="station", ssid=ROUTER["ssid"], password=ROUTER["key"])
    desk.unplug(1, 2, 3, keeps_power=True)
    make_collector(desk, "--yes")

    assert "change the router's channel" in desk.run("cluster", "set-channel", 6, code=1)

    desk.unplug(collector)
    desk.boards.kill("1")
    desk.plug(1)
    assert "the leader begins" in desk.run("cluster", "set-channel", 6)


@pytest.mark.parametrize("channel", [6, 11])
@pytest.mark.nightly
def test_station_collector_calls_the_cluster_to_its_channel_only_once(desk, channel):
    """The collector's restart must not cause a second channel change.

    A channel change is a log entry, so it would advance the applied index.
    """
    collector = desk.add(wifi=ROUTER | {"channel": channel})
    desk.edit(link="station", ssid=ROUTER["ssid"], password=ROUTER["key"])
    desk.unplug(1, 2, 3, keeps_power=True)

    make_collector(desk, "--yes")

    with desk.link() as link:
        assert link.wait_leader(timeout_s=15)
        # Wait out the minimum pause of 10 s between two channel changes.
        idle(link, 11)
        index = link.read(link.leader(), WAIT_S).applied_index
        desk.boards.restart(str(collector))
        idle(link, 8)
        assert link.read(link.wait_leader(timeout_s=1), WAIT_S).applied_index == index

    # When it hears no node, `status` explains what the collector is doing.
    for node in "123":
        desk.boards.kill(node)
    assert f"on its router's channel {channel}, and calls the nodes" in desk.run("status", code=1)
