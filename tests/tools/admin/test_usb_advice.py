"""The advice for an unreachable node uses what is known of its USB port, and it works."""

import time
from dataclasses import replace
from random import Random
from unittest.mock import patch

import pytest

from raftnow.client.config.cluster_config import editing
from raftnow.client.operations.logs import LogFollower
from tests.support.cli import DEGRADED
from tests.support.harness.marks import nightly_except
from tests.tools.selftest.owner import owner_in

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards", "images")]

RADIO = "txpower = 8"
POWER = "check its power", "nodes on", "voters on"
AT_PROMPT = "is node 2, press its RESET button: it is in safe mode, or was stopped"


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
        ([2], DEGRADED, AT_PROMPT),
        # From a port that is not open, a board that cannot boot looks the same.
        ([3], DEGRADED, "may have stopped it. Otherwise its radio may fail, or it may not boot"),
        ([2, 3], 1, AT_PROMPT),
    ],
)
@pytest.mark.nightly
def test_node_at_the_prompt_is_told_to_press_reset(owner, stopped, code, advice):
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


def move(board, location):
    board._detach()
    board.location = location
    board._attach()
    time.sleep(5)


@pytest.mark.parametrize("occupant", ["a spare", "the leader", "a stranger"])
@pytest.mark.nightly
def test_node_without_power_is_not_taken_for_the_board_in_its_socket(owner, occupant):
    boards = flash_three(owner)
    boards[3].unplug()
    if occupant == "a stranger":  # Node 1 has no leader, so the link opens each port.
        boards[2].unplug()
        boards[1]._detach()
        with patch.object(owner, "file", owner.file.with_name("second.toml")):
            move(owner.usb_host.add(), boards[3].location)
            owner.run("flash", "--all", "--yes")
        move(boards[1], boards[1].location)
    else:
        move(owner.usb_host.add() if occupant == "a spare" else boards[1], boards[3].location)

    problems = owner.status()["problems"]

    (hint,) = [each["hint"] for each in problems if each["message"].startswith("node 3")]
    plain, _, guess = hint.partition(". If the board at ")
    assert plain.startswith("check its power")
    assert ("cluster remove 3" in plain) == (occupant != "a stranger")
    assert "RESET" not in plain
    # The link has seen who the others are, because it has opened their port.
    assert ("is node 3, press its RESET" in guess) == (occupant == "a spare")


@pytest.mark.parametrize("delay_s", [0, 0.3, 0.6])
@pytest.mark.nightly
def test_node_that_joins_meanwhile_is_not_to_be_erased(owner, delay_s):
    flash_three(owner)
    new = owner.usb_host.add()
    mac = new.virtual.mac
    air = owner.usb_host.boards.air._air
    air.reach = lambda frame, all: [one for one in all if mac not in (one.mac, frame.sender.mac)]
    owner.run("flash", "--yes", "--port", new.device.info.device, code=1)
    new.unplug()
    air.reach = None
    time.sleep(20)
    new._attach = lambda *_: None  # It gets a charger.
    new._bus.after(delay_s, new.plug_in)

    assert "erase" not in str(owner.status()["problems"])
    time.sleep(20)
    assert owner.status()["state"] == "healthy"


def test_collector_that_does_not_answer_is_a_remark_beside_usb_and_else_a_second_problem(owner):
    boards = flash_three(owner)
    assert "collector" not in owner.run("status")
    with editing(owner.file) as cluster:
        cluster.collector_wifi_mode, cluster.collector_ssid = "station", "home"
        cluster.collector_address = "127.0.0.1"
        cluster.boards.append(
            replace(cluster.boards[0], id=0, role="collector", mac="02" * 6, usb="")
        )

    output = owner.run("status")
    for board in boards.values():
        board._detach()
    usb, collector = owner.status()["problems"]

    (remark,) = [line for line in output.splitlines() if "collector" in line]
    assert output.startswith("healthy")
    assert remark.startswith("the collector does not answer: check its power")
    assert "; if it has not joined the router, correct collector_password" in remark
    assert usb["message"] == "no node answers on USB"
    assert usb["hint"].endswith("\nif one is plugged in, try another cable: some only charge")
    assert collector["message"].startswith("no collector of this cluster answers")
    assert [line.split()[0] for line in collector["hint"].splitlines()] == ["check", *3 * ["if"]]


def test_node_whose_frames_arrive_gets_no_advice_on_its_radio(owner, monkeypatch):
    flash_three(owner)
    monkeypatch.setattr(LogFollower, "is_complete", lambda *_: False)  # as behind a slow link

    output = owner.run("logs", 1, code=1)

    assert "node 1 does not answer" in output
    assert RADIO not in output


@pytest.mark.parametrize("share", [0.1, 0.3, 0.5])
@pytest.mark.nightly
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
