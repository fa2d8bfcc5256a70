"""The advice of the commands on USB works if it is followed exactly as it is printed."""

import re
import shlex
import time
from dataclasses import replace
from functools import partial

import esptool
import pytest
import serial
from esptool.targets import ESP32ROM

from raftnow.tools.flasher.hardware.bootloader import SerialBootloader
from raftnow.tools.image import images, partitions
from tests.tools.flasher.fake_host import small_image
from tests.tools.flasher.usb_boards import JtagC3, UsbBoard
from tests.tools.selftest.owner import VALUES, owner_in

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards", "images")]


@pytest.fixture
def owner(tmp_path):
    with owner_in(tmp_path) as owner:
        yield owner


@pytest.mark.nightly
def test_esptool_erases_only_the_board_that_the_refusal_names(owner, monkeypatch):
    owner.set_up([UsbBoard] * 2)
    replace(owner.cluster, cluster_id=2).save(owner.file)
    boards = owner.usb_host.usb
    refusals = {name: owner.run("flash", names=[name], code=1) for name in boards}
    # The ports of the simulated bus need a timeout.
    monkeypatch.setattr(serial, "serial_for_url", partial(serial.serial_for_url, timeout=3))

    for name, board in boards.items():
        assert board.flash.data.strip(b"\xff")
        esptool.main(shlex.split(re.search("'esptool (.*?)'", refusals[name])[1]))
        assert set(board.flash.data) == {0xFF}


def move_to_another_socket(board):
    board.unplug()
    board.location = "1-99"
    board.plug_in()
    time.sleep(5)


@pytest.mark.nightly
def test_rebuild_listens_through_a_node_in_another_socket(owner):
    owner.set_up([UsbBoard] * 3)
    moved, *others = owner.usb_host.usb.values()
    for board in others:
        board._detach()  # It runs on without its cable.
    move_to_another_socket(moved)

    refusal = owner.run("cluster", "rebuild", "--yes", code=1)
    assert "second cluster: nodes 2, 3. Plug those boards in, or switch them off" in refusal

    for board in others:
        board.unplug()
    owner.run("cluster", "rebuild", "--yes")
    assert owner.state()["values"] == VALUES


@pytest.mark.parametrize(
    ("kinds", "is_moved"),
    [
        ([UsbBoard] * 2, False),
        pytest.param([UsbBoard], False, marks=pytest.mark.nightly),
        pytest.param([UsbBoard] * 3, True, marks=pytest.mark.nightly),
        pytest.param([JtagC3] * 2, False, marks=pytest.mark.nightly),
    ],
)
def test_update_that_has_half_written_a_voter_can_be_run_again(owner, monkeypatch, kinds, is_moved):
    owner.set_up(kinds)
    before = owner.state()
    write = SerialBootloader._write

    def write_until_the_cable_slips(chip, *parts):
        address, data = parts[0]
        if address == partitions.APPLICATION.address:
            write(chip, (address, data[:64].ljust(len(data), b"\xff")))
            chip._esp._port.device.board.unplug()
        write(chip, *parts)

    with monkeypatch.context() as patch:
        patch.setattr(SerialBootloader, "_write", write_until_the_cable_slips)
        assert "run this again" in owner.run("update", "--all", "--yes", version=2, code=1)
    (slipped,) = (board for board in owner.usb_host.usb.values() if board.device is None)
    slipped.plug_in()
    if is_moved:
        move_to_another_socket(slipped)

    output = owner.run("update", "--all", "--yes", version=2)

    assert output.count("is back") == len(kinds)
    assert owner.state() == before


@pytest.mark.nightly
def test_update_restarts_no_running_voter_while_another_is_off(owner):
    owner.set_up([UsbBoard] * 3)
    owner.usb_host.usb["board3"].unplug()
    time.sleep(5)

    output = owner.run("update", "--all", version=2, code=1)

    assert "node 3 is unreachable" in output
    assert "probing" not in output


def test_update_asks_before_it_begins_with_a_silent_board_that_may_be_any_node(owner):
    owner.set_up([UsbBoard] * 2)
    board = owner.usb_host.usb["board2"]
    move_to_another_socket(board)
    board.virtual.end()

    output = owner.run("update", names=["board2"], version=2, code=1)

    assert "the cluster may stop while it restarts. Update it first?" in output
    assert "probing" not in output


@pytest.mark.nightly
def test_only_the_chip_with_one_core_gets_the_advised_image(owner, monkeypatch):
    def features(esp):
        return ["Single Core"] if esp._port.device.board is solo else ["Dual Core"]

    owner.usb_host.add()
    solo = owner.usb_host.add()
    monkeypatch.setattr(ESP32ROM, "get_chip_features", features)
    monkeypatch.chdir(owner.folder)
    refusal = owner.run("flash", "--all", "--yes", code=1)
    file, command = re.search(r"download \S+/(\S+) and run 'raftnow (.*)'", refusal).groups()
    (owner.folder / file).write_bytes(small_image(images.KINDS["ESP32"]))

    owner.usb_host.run(*shlex.split(command))

    assert [entry.image for entry in owner.cluster.boards] == ["", file]
