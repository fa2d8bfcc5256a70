"""The serial port of a virtual board, used by the real mpremote and by SerialBoard."""

import itertools
import os
import pty
import select
import threading
import time
import tty
from pathlib import Path

import pytest

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.paths import ROOT
from raftnow.tools.build import modules, start_files
from raftnow.tools.flasher.hardware import serial
from raftnow.tools.flasher.hardware.serial import BoardError, SerialBoard
from tests.rigs.simulated_time.clock import Thread, run_python, simulated_time
from tests.rigs.virtual.boards import PROMPT, VirtualBoards
from tests.support.harness.waiting import WAIT_S

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards")]

BOOT_MESSAGE = "node 1, up"
ENTER_RAW_REPL = b"\x01"  # Ctrl-A


@pytest.fixture(scope="module")
def boards(tmp_path_factory):
    with VirtualBoards(tmp_path_factory.mktemp("boards"), seed=1) as boards:
        config = ClusterConfig.create("alone", [1]).node_config(1)
        boards.add("board", config, files=start_files(), modules=modules())
        boards.start("board")
        boards.wait_for("board", BOOT_MESSAGE)
        yield boards


def mpremote(boards, *words):
    return run_python("mpremote", "connect", boards.port("board"), *words, cwd=ROOT)


def test_mpremote_can_soft_reset_and_hard_reset(boards):
    mpremote(boards, "exec", "import machine; machine.RTC().memory(b'kept')")
    log_offset = boards.log("board").stat().st_size
    assert mpremote(boards, "soft-reset").returncode == 0
    # The board stops at the prompt, because mpremote keeps main.py from running.
    boards.wait_for("board", PROMPT, start=log_offset)
    assert BOOT_MESSAGE not in boards.wait_for("board", PROMPT, start=log_offset)

    log_offset = boards.log("board").stat().st_size
    assert mpremote(boards, "reset").returncode == 0
    boards.wait_for("board", BOOT_MESSAGE, start=log_offset)

    # The RTC memory has survived both resets.
    done = mpremote(boards, "exec", "import machine; print(machine.RTC().memory())")
    assert "b'kept'" in done.stdout


def test_files_can_be_written_listed_read_and_deleted(boards):
    data = bytes(range(256)) * 9
    with SerialBoard(boards.port("board")) as board:
        board.run("import os; os.mkdir('/a')")
        board.write("/a/data", data)
        assert {"/a/data", "/boot.py"} <= set(board.files())
        assert board.holds("/boot.py", Path("boot.py").read_bytes())
        assert not board.holds("/a/data", data[1:])
        assert board.read("/a/data") == data

        board.delete("/a/data")
        assert "/a/data" not in board.files()
        with pytest.raises(BoardError, match="ZeroDivisionError"):
            board.run("1/0")
        with pytest.raises(BoardError, match="garbled .* two cables"):
            board.run("imimportport os")

        board.restart()
        assert BOOT_MESSAGE in board.wait_for(BOOT_MESSAGE)

        board.files()  # Any request stops the firmware again.
        log_offset = boards.log("board").stat().st_size
    # Leaving the block has restarted the firmware.
    boards.wait_for("board", BOOT_MESSAGE, start=log_offset)


@pytest.mark.parametrize("writes", range(1, 11))
@pytest.mark.repeated(daily_cases=3)
def test_firmware_runs_again_after_a_ctrl_c_at_any_moment(boards, monkeypatch, writes):
    """Ten writes cover the way into the raw REPL, and one request."""
    with SerialBoard(boards.port("board")) as board:
        board.restart()
        board.wait_for(BOOT_MESSAGE)
    log_offset = boards.log("board").stat().st_size
    board = SerialBoard(boards.port("board"))
    write = board._transport.serial.write
    counter = itertools.count(1)

    def write_and_interrupt(data):
        write(data)
        if next(counter) == writes:
            raise KeyboardInterrupt

    monkeypatch.setattr(board._transport.serial, "write", write_and_interrupt)

    with pytest.raises(KeyboardInterrupt), board:
        board.read("/boot.py")

    boards.wait_for("board", BOOT_MESSAGE, start=log_offset)


def test_a_boot_message_is_seen_although_the_port_was_reopened_too_late(boards, monkeypatch):
    # Shorten the host's wait for output from a reopened port.
    monkeypatch.setattr(serial, "_REOPENED_S", 0.1)
    # Open the port by a path that stays valid after the board has been unplugged.
    with SerialBoard(str(boards.log("board").with_name("port"))) as board:
        board.restart()
        # Discard the boot message, as if it had been printed while the port was closed.
        board.wait_for(BOOT_MESSAGE, WAIT_S)

        # Native USB disconnects during a reset.
        boards.unplug("board")
        assert BOOT_MESSAGE in board.wait_for(BOOT_MESSAGE, WAIT_S)


def test_full_flash_is_reported_and_keeps_the_old_file(boards):
    with SerialBoard(boards.port("board")) as board:
        board.write("/data", b"old")
        board.run("filler = open('/filler', 'wb')")
        # Fill the flash, first with large writes and then with small ones. Error 28 is ENOSPC.
        for size in (65536, 4096):
            with pytest.raises(BoardError, match="OSError: 28"):
                board.run(f"while True: filler.write(bytes({size}))")
        with pytest.raises(BoardError, match="/data.new: No space left on device"):
            board.write("/data", bytes(20000))
        assert board.read("/data") == b"old"
        assert "/data.new" not in board.files()

        board.run("filler.close()")
        board.delete("/filler")


def test_truncated_response_is_reported(boards, monkeypatch):
    with SerialBoard(boards.port("board")) as board:
        board.stop()
        with monkeypatch.context() as patch:
            # The board shows its prompt (">"), accepts raw-paste mode ("R\x01"), and falls silent.
            received = [b"R\x01"]
            patch.setattr(
                board._transport.serial, "read", lambda size=1: received.pop() if received else b""
            )
            patch.setattr(board._transport, "read_until", lambda *_, **__: b">")

            with pytest.raises(BoardError, match="stopped answering: try again"):
                board.run("1 + 1")


def test_late_answer_is_awaited(boards):
    with SerialBoard(boards.port("board")) as board:
        board.run("pass")
        boards._boards["board"].stall(3_000_000)

        assert board.run("print(1 + 1)") == "2\n"


def test_firmware_runs_again_after_an_answer_that_came_too_late(boards):
    with pytest.raises(BoardError, match="stopped answering: try again, or use another cable$"):
        with SerialBoard(boards.port("board")) as board:
            board.run("pass")
            log_offset = boards.log("board").stat().st_size
            boards._boards["board"].stall(21_000_000)
            board.run("pass")

    boards.wait_for("board", BOOT_MESSAGE, start=log_offset)


def test_board_that_cannot_be_restarted_after_a_failure_is_reported(boards):
    boards.add("stuck")
    boards.start("stuck")

    with pytest.raises(BoardError, match="stopped answering.*may be left stopped.*RESET"):
        with SerialBoard(boards.port("stuck")) as board:
            board.run("import micropython, time; micropython.kbd_intr(-1); time.sleep(1000)")


@simulated_time()
def test_probe_gives_up_on_a_board_that_prints_without_a_pause(monkeypatch):
    def read(_, size=1):
        time.sleep(0.01)
        assert time.monotonic() < end_s
        return b"x" * size

    end_s = time.monotonic() + 10
    _, port = pty.openpty()
    with SerialBoard(os.ttyname(port)) as board:
        monkeypatch.setattr(type(board._transport.serial), "read", read)
        monkeypatch.setattr(type(board._transport.serial), "in_waiting", 100)

        with pytest.raises(serial.NotRunning):
            board.stop()


def test_unplugged_cable_is_reported(boards):
    # The second `run` fails. A new connection to the board works again.
    with pytest.raises(BoardError, match="is gone: plug it in again"):
        with SerialBoard(boards.port("board")) as board:
            board.run("1 + 1")
            boards.unplug("board")
            board.run("1 + 1")

    with SerialBoard(boards.port("board")) as board:
        assert board.run("print(1 + 1)") == "2\n"


def test_port_is_opened_exclusively(boards):
    with SerialBoard(boards.port("board")), pytest.raises(BoardError, match="another raftnow"):
        SerialBoard(boards.port("board"))

    with pytest.raises(BoardError, match="there is no board"):
        SerialBoard("/dev/ttyNOSUCH0")


def test_slow_boot_is_not_mistaken_for_an_unresponsive_board(boards):
    boards.add("slow", files={"/boot.py": "import time; time.sleep(4)", "/data": "mine"})
    boards.start("slow")
    with SerialBoard(boards.port("slow")) as board:
        assert board.read("/data") == b"mine"


def test_late_responses_to_an_earlier_attempt_are_discarded(boards, monkeypatch):
    # Allow only one attempt to stop the board.
    monkeypatch.setattr(serial, "_SOFT_RESET_BY_ATTEMPT", (False,))
    monkeypatch.setattr(serial, "_STOPPED_S", 0)
    with SerialBoard(boards.port("board")) as board:
        board.run("import time; from micropython import kbd_intr")
        # The board ignores Ctrl-C for a second, so it responds late.
        board._transport.exec_raw_no_follow("kbd_intr(-1); time.sleep(1); kbd_intr(3)")
        # Imitate an earlier attempt to stop the board. The board has not answered it yet.
        board._is_stopped = False
        board._transport.serial.write(b"\r" + ENTER_RAW_REPL)

        assert board.run("print(1 + 1)") == "2\n"


@simulated_time()
def test_blank_chip_is_probed_only_once():
    """The chip's ROM reports that there is no bootable image."""
    chip, port = pty.openpty()
    tty.setraw(port)
    received = []
    is_over = threading.Event()

    def answer_like_the_rom():
        while not is_over.is_set():
            if select.select([chip], [], [], 0.05)[0]:
                received.append(os.read(chip, 100))
                os.write(chip, b"invalid header: 0xffffffff\r\n")

    rom = Thread(target=answer_like_the_rom)
    rom.start()
    try:
        with pytest.raises(serial.NotRunning, match="no firmware on the board"):
            SerialBoard(os.ttyname(port)).stop()
    finally:
        is_over.set()
        rom.join()

    # Each attempt to stop the board sends one ENTER_RAW_REPL.
    assert b"".join(received).count(ENTER_RAW_REPL) == 1
