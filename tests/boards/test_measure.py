"""`raftnow measure` on virtual boards."""

import json

import pytest

from raftnow.host_ui.client.connection.link import Link
from raftnow.host_ui.client.usb.ports import Port
from raftnow.tools.boards import measure
from raftnow.tools.boards.serial import BoardError, SerialBoard
from raftnow.tools.sim.medium.air import airtime_us
from rigs.virtual.boards import VirtualBoards
from rigs.virtual.cluster import VirtualCluster
from tests.harness.waiting import WAIT_S
from tests.support.cli import output_of

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards")]

ERASE_US = 20_000


def test_two_boards_are_measured_and_keep_their_data(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with VirtualCluster("measure", nodes=2, erase_us=ERASE_US) as demo:
        boards = [demo.board(node) for node in demo.cluster.nodes]
        with Link.to(demo.cluster) as link:
            # Store a value before the measurement, and read it back afterwards.
            command = link.set(link.wait_leader(WAIT_S), key=2, value=34, timeout_s=WAIT_S)
            assert command.state == "committed"
            words = [word for name in boards for word in ("--port", demo.boards.port(name))]
            output_of("measure", *words)
            reading = link.read(link.wait_leader(WAIT_S), WAIT_S)
            assert reading.values["2"] == 34, "the journal is unchanged"

    # The saved report reveals no secret, and no measurement in it has failed.
    (file,) = (tmp_path / measure.SAVED).glob("measured-*.json")
    text = file.read_text()
    assert demo.cluster.secret.hex() not in text
    assert demo.cluster.password not in text
    assert "failed" not in text

    # The report has one section for each board, and one for the radio.
    first, second, radio = json.loads(text).values()
    for board_report in (first, second):
        # The frequency is read from the image's header, and a virtual board has no image.
        assert board_report["flash MHz"] == "unknown; the model assumes 40"
        erase_ms = float(board_report["erasing a flash sector"].split()[0])
        assert erase_ms >= ERASE_US / 1000
        for work in ("step", "in Ack leader", "out AppendEntries leader", "command", "collect"):
            figures = [value for label, value in board_report.items() if label.startswith(work)]
            assert figures
            assert all(value.endswith("ms in the model") for value in figures)

    # For each radio rate, the report has the time to send 100 frames of 100 bytes, and the
    # receiver's counts.
    by_rate = [list(rate.values()) for rate in radio.values()]
    send_ms_at_slowest_rate, _counts = by_rate[0]
    assert send_ms_at_slowest_rate >= 100 * airtime_us(100) // 1000
    for _send_ms, (received, lost, _) in by_rate:
        assert received > 90
        assert not lost


def test_failed_measurement_is_reported_with_its_error(monkeypatch):
    monkeypatch.setattr(measure, "FIGURES", {"impossible": "1 // 0"})
    with VirtualCluster("error", nodes=1) as demo:
        report = measure.measure_board(Port(demo.boards.port(demo.board(1))))

    assert "failed: " in report["impossible"]
    assert "ZeroDivisionError" in report["impossible"]


def test_power_cut_during_a_measurement_preserves_the_journal():
    with VirtualCluster("cut", nodes=1) as demo, Link.to(demo.cluster) as link:
        command = link.set(link.wait_leader(WAIT_S), key=2, value=34, timeout_s=WAIT_S)
        assert command.state == "committed"
        name = demo.board(1)
        with SerialBoard(demo.boards.port(name)) as board:
            board.run(measure.CODE.read_text())
            # The measurement fails before its final erase, as it would in a power cut.
            board.run("ring_storage.RingStorage.erase_sector = None")

            with pytest.raises(BoardError, match="TypeError"):
                board.run("flash_us(256)")
        assert link.read(link.wait_leader(WAIT_S), WAIT_S).values["2"] == 34

        with SerialBoard(demo.boards.port(name)) as board:
            board.run(measure.CODE.read_text())
            # A later measurement works, and prints its tuple of times.
            assert "(" in board.run("print(flash_us(256))")


def test_board_without_the_firmware_is_reported(tmp_path):
    with VirtualBoards(tmp_path) as boards:
        boards.boot_to_repl("new")
        with pytest.raises(BoardError, match="does not have our firmware: run 'raftnow flash'"):
            measure.measure_board(boards.port("new"))

        with SerialBoard(boards.port("new")) as board:
            assert board.run("print(1)") == "1\n"
