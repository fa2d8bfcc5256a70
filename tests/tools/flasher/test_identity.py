"""The identity of boards whose chips all have the same `machine.unique_id()`."""

import pytest

from raftnow.client.config.chip_id import chip_id_of
from raftnow.tools.build import modules, start_files
from raftnow.tools.flasher.hardware import provision
from raftnow.tools.flasher.hardware.serial import SerialBoard
from tests.rigs.virtual.boards import VirtualBoards

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards")]

MACS = {"A": bytes.fromhex("543204aabb01"), "B": bytes.fromhex("543204aabb02")}


@pytest.fixture
def batch(tmp_path):
    """Two ESP32-C6 boards from one batch. They have no config, so they stay at the REPL."""
    with VirtualBoards(tmp_path) as boards:
        for name, mac in MACS.items():
            boards.boot_to_repl(
                name, mac=mac, files=start_files(), modules=modules(), has_eui64=True
            )
        yield boards


def test_boards_of_one_batch_have_different_identities(batch):
    unique_ids = {batch.ask(name, "import machine; machine.unique_id()") for name in MACS}
    assert len(unique_ids) == 1, "the fake must reproduce the chip's duplicate ids"
    # Even so, both the firmware and the host can tell the two boards apart.
    line = "from raftnow.firmware.board.identity import ChipIdentity; ChipIdentity().chip_id"
    assert len({batch.ask(name, line) for name in MACS}) == 2

    for name, mac in MACS.items():
        with SerialBoard(batch.port(name)) as board:
            assert provision.identify(board).mac == mac.hex()


def test_host_computes_the_same_chip_id_as_the_board(batch):
    line = "from raftnow.firmware.board.identity import ChipIdentity; ChipIdentity().chip_id"

    for name, mac in MACS.items():
        assert int(batch.ask(name, line)) == chip_id_of(mac)
