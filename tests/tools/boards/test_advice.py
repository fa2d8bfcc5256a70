"""The advice of the commands on USB works if it is followed exactly as it is printed."""

import re
import shlex
import time
from dataclasses import replace
from functools import partial

import esptool
import pytest
import serial

from tests.tools.boards.usb_boards import UsbBoard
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
