"""The advice of the commands on USB works if it is followed exactly as it is printed."""

import re
import shlex
from dataclasses import replace
from functools import partial

import esptool
import pytest
import serial

from tests.tools.boards.usb_boards import UsbBoard
from tests.tools.selftest.owner import owner_in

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
