"""The advice for an unreachable node uses what is known of its USB port, and it works."""

import time
from random import Random

import pytest

from raftnow.client.config.cluster_config import editing
from raftnow.client.operations.logs import LogFollower
from tests.support.cli import DEGRADED
from tests.support.harness.marks import nightly_except
from tests.tools.selftest.owner import owner_in

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards", "images")]

RADIO = "txpower = 8"
POWER = "check its power", "nodes on", "voters on"


@pytest.fixture
def owner(tmp_path):
    with owner_in(tmp_path) as owner:
        yield owner


def flash_three(owner):
    """Return the boards by node id. Node 1 leads, so the link opens the port of node 2 too."""
    boards = [owner.usb_host.add() for _ in range(3)]
    owner.run("flash", "--all", "--yes")
    owner.run("transfer-leader", 1)
    return dict(enumerate(boards, 1))


def mute(owner, *boards):
    macs = {board.virtual.mac for board in boards}
    air = owner.usb_host.boards.air._air
    air.reach = lambda frame, stations: [] if frame.sender.mac in macs else stations


@pytest.mark.parametrize(
    "stopped, code, advice",
    [
        ([2], DEGRADED, "was stopped: press its RESET button"),
        # From a port that is not open, a board that cannot boot looks the same.
        ([3], DEGRADED, "may have stopped. Otherwise its radio may fail, or it may not boot"),
        pytest.param([2, 3], 1, "was stopped: press its RESET button", marks=pytest.mark.nightly),
    ],
)
def test_node_at_the_prompt_is_not_taken_for_switched_off(owner, stopped, code, advice):
    boards = flash_three(owner)
    for node in stopped:
        boards[node].virtual.type(b"\x03")
    time.sleep(3)

    output = owner.run("status", code=code)
    error = owner.run("restart", stopped[0], code=1)
    for node in stopped:
        boards[node].press_reset()
    time.sleep(5)

    assert advice in output
    assert advice in error
    assert "the fault is in the radio" not in output, "only an answer on USB shows that it runs"
    assert not [words for words in POWER if words in output]
    assert owner.run("status").startswith("healthy")


@pytest.mark.parametrize("has_formed", nightly_except([False], [False, True]))
def test_nodes_that_answer_on_usb_get_the_advice_on_their_radio(owner, has_formed):
    boards = list(flash_three(owner).values()) if has_formed else []
    boards = boards or [owner.usb_host.add() for _ in range(3)]
    mute(owner, *boards[1:])
    if not has_formed:
        owner.run("flash", "--all", "--yes", code=1)
    time.sleep(3)

    output = owner.run("status", code=1)

    assert output.startswith("down")
    assert "so the fault is in the radio" in output
    assert RADIO in output
    assert not [words for words in POWER if words in output]


@pytest.mark.parametrize("shares_socket", nightly_except([True], [False, True]))
def test_node_that_is_not_on_usb_may_be_switched_off(owner, shares_socket):
    boards = flash_three(owner)
    owner.run("transfer-leader", 3)  # The link stays with node 1, and opens no other port.
    boards[2].unplug()
    if shares_socket:  # Node 2 was flashed in the socket that has node 3 now.
        with editing(owner.file) as cluster:
            cluster.boards[1].usb = cluster.boards[2].usb

    output = owner.run("status", code=DEGRADED)

    assert "check its power" in output
    assert RADIO not in output


def test_node_whose_frames_arrive_gets_no_advice_on_its_radio(owner, monkeypatch):
    flash_three(owner)
    monkeypatch.setattr(LogFollower, "is_complete", lambda *_: False)  # as behind a slow link

    output = owner.run("logs", 1, code=1)

    assert "node 1 does not answer" in output
    assert RADIO not in output


@pytest.mark.parametrize("share", nightly_except([0.3], [0.1, 0.3, 0.5]))
def test_second_reader_of_the_port_is_not_taken_for_a_fault_of_the_cluster(owner, share):
    """On Linux, two readers of a port each get some of its USB packets."""
    boards = flash_three(owner)
    for node in 1, 3:
        boards[node]._detach()
    send = boards[2]._send
    luck = Random(owner.usb_host.random.random())

    def send_some(data):
        for start in range(0, len(data), 64):
            if luck.random() < share:
                send(data[start : start + 64])

    boards[2]._send = send_some

    report = owner.status()

    assert report["state"] == "unknown"
    assert report["problems"][0]["check"] == "link"
    assert "close any other program that reads that port" in report["problems"][0]["hint"]
