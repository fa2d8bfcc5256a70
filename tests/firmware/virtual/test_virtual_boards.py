"""Virtual boards behave like real ones: flash, boot, power cuts and memory.

The boards run short scripts here. The firmware has its own tests.
"""

import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from raftnow.client.paths import ROOT
from raftnow.tools.image.partitions import JOURNAL
from tests.firmware.virtual.probing import HEAP_RATIO
from tests.rigs.portable import nor
from tests.rigs.virtual import image
from tests.rigs.virtual.boards import VirtualBoards
from tests.support.harness.waiting import REAL_WAIT_S, wait_until

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards")]


def run_main(boards, source):
    boards.add("board", files={"main.py": source})
    boards.start("board")


def is_running(pid):
    """Return whether the process is running. A zombie does not count."""
    try:
        _, _, state = Path(f"/proc/{pid}/stat").read_text().rpartition(") ")
    except FileNotFoundError, ProcessLookupError:
        return False
    return not state.startswith("Z")


# --- the flash image ---


def test_programming_clears_bits_and_erasing_sets_them_in_steps(tmp_path, monkeypatch):
    """If the process dies during an erase, the sector is torn, as on a chip."""
    image.create(tmp_path / "flash")
    flash = nor.NorFlash(tmp_path / "flash", erase_us=16)
    address = JOURNAL.address
    sector = bytearray(4096)
    erased_counts = []

    def count_erased_bytes(_):
        flash.read(address, sector)
        erased_counts.append(sector.count(0xFF))

    # An erase sleeps before each of its 16 steps, which lets the test watch its progress.
    monkeypatch.setattr(nor, "sleep_us", count_erased_bytes)

    # Programming twice leaves the AND of both values: 0x0f & 0xf3 is 0x03.
    flash.program(address + 2, b"\x0f\xf0")
    flash.program(address + 2, b"\xf3\xff")
    flash.read(address, sector)
    assert sector[:6] == b"\xff\xff\x03\xf0\xff\xff"

    flash.program(address, bytes(4096))
    flash.erase(address)
    bytes_per_step = len(sector) // 16
    assert erased_counts == [bytes_per_step * step for step in range(16)]
    flash.close()


# --- boot ---


def test_boot_py_runs_before_main_py_and_both_share_their_globals_with_the_repl(boards):
    console = boards.boot_to_repl(
        "board",
        config={"id": 3},
        files={
            "boot.py": "import json\nprint('boot', json.load(open('raftnow-config.json')))\n"
            "shared = 5\n",
            "main.py": "import lib_of_mine\nprint('main', shared)\nraise ValueError('bad')\n",
            "/lib/lib_of_mine.py": "print('lib', __name__)\n",
        },
    )

    assert console.splitlines()[:3] == ["boot {'id': 3}", "lib lib_of_mine", "main 5"]
    assert "ValueError: bad" in console
    assert boards.ask("board", "shared") == "5\n"


def test_stdin_delivers_every_byte_except_ctrl_c(boards):
    """By default, a terminal would intercept Ctrl-Z and the quit character."""
    run_main(boards, "import sys; print(sys.stdin.buffer.read(3))")
    boards.type("board", "\x1a\x1c.")
    boards.wait_for("board", "b'\\x1a\\x1c.'")


def test_main_is_skipped_when_boot_raises(boards):
    console = boards.boot_to_repl(
        "board", files={"boot.py": "1/0\n", "main.py": "print('never')\n"}
    )

    assert "ZeroDivisionError" in console
    assert "never" not in console
    assert 'File "boot.py", line 1' in console


def test_damaged_file_system_stops_the_board(boards):
    boards.add("board", files={"main.py": "print('main')\n"})
    flash = nor.NorFlash(boards.image("board"))
    # The file system begins where the journal ends.
    flash.program(JOURNAL.end, bytes(8192))
    flash.close()
    boards.start("board")

    assert "main" not in boards.wait_for("board", "appears to be corrupted")


def test_the_heap_is_as_small_as_a_chips(boards):
    boards.boot_to_repl("board")
    for size_kib, fits in ((120, True), (153, False)):
        output = boards.ask("board", f"x = None; x = bytearray({size_kib * 1024 * HEAP_RATIO})")
        assert ("MemoryError" not in output) == fits, size_kib


# --- power ---


@pytest.mark.busy_loop
def test_a_power_cut_loses_exactly_what_was_not_flushed(boards):
    """Flushed data survives, unflushed data does not, and the file system is intact."""
    main = """
import esp32
with open("closed", "w") as f:
    f.write("closed" * 100)
esp32.Partition("raft").writeblocks(0, b"kept", 0)
a = open("flushed", "w")
a.write("kept" * 100)
a.flush()
a.write("lost" * 100)
b = open("written", "w")
b.write("lost" * 100)
print("ready")
while True:
    pass
"""
    run_main(boards, main)
    boards.wait_for("board", "ready")

    boards.kill("board")
    assert boards.state("board") == "off"
    assert boards.pid("board") is None
    assert boards.read_file("board", "closed") == b"closed" * 100
    assert boards.read_file("board", "flushed") == b"kept" * 100
    assert boards.read_file("board", "written") == b""
    assert boards.image("board").read_bytes()[JOURNAL.address :][:5] == b"kept\xff"


def test_a_board_that_starts_slowly_is_interrupted_when_it_sleeps(boards):
    main = """\
import time
print('begins')
while time.ticks_ms() < 200: pass
time.sleep(99)
"""
    run_main(boards, main)
    boards.wait_for("board", "begins")

    boards.type("board", "\x03")
    assert '"main.py", line 4' in boards.wait_for("board", ">>> ")


@pytest.mark.needs("coreutils")
def test_board_misses_no_deadline_while_its_process_is_suspended(boards):
    main = """
import asyncio, machine, time
async def main():
    watchdog = machine.WDT(timeout=100)
    print("begins")
    for _ in range(20):
        await asyncio.sleep_ms(50)
        watchdog.feed()
    print("ends")
asyncio.run(main())
"""
    run_main(boards, main)
    boards.wait_for("board", "begins")

    began_s = time.monotonic()
    # Suspend the process for 0.3 s of real time, during which simulated time must stand still.
    os.kill(boards.pid("board"), signal.SIGSTOP)
    with subprocess.Popen(f"sleep 0.3; kill -CONT {boards.pid('board')}", shell=True):
        assert "watchdog" not in boards.wait_for("board", "ends")
    # Only the board's 20 sleeps of 50 ms have taken simulated time.
    assert time.monotonic() - began_s == pytest.approx(1, abs=0.1)


@pytest.mark.busy_loop
def test_timers_and_the_watchdog_reach_a_board_that_never_waits(boards):
    """The watchdog fires even inside a timer's callback."""
    main = """
import machine
def spin(timer):
    print("rings")
    while True: pass
machine.WDT(timeout=300)
machine.Timer(0, period=100, callback=spin)
while True: pass
"""
    run_main(boards, main)
    boards.wait_for("board", "rings\nTask watchdog got triggered", 1)


@pytest.mark.busy_loop
def test_an_interrupt_during_garbage_collection_leaves_the_heap_usable(boards):
    main = "import gc\nprint('begins')\nwhile True: gc.collect()\n"
    run_main(boards, main)
    boards.wait_for("board", "begins")

    boards.type("board", "\x03")
    assert "KeyboardInterrupt" in boards.wait_for("board", ">>> ")
    assert boards.ask("board", "len(bytearray(100))") == "100\n"


def test_an_exit_is_a_soft_reset_which_does_not_stop_the_watchdog(boards):
    main = """
import machine, sys
if machine.reset_cause() == machine.PWRON_RESET:
    machine.WDT(timeout=2000)
    sys.exit()
print("cause", machine.reset_cause())
"""
    run_main(boards, main)
    boards.wait_for("board", "cause 5")  # SOFT_RESET
    boards.wait_for("board", "cause 3")  # WDT_RESET


def test_a_pin_stays_high_through_a_reset_but_not_through_deep_sleep(boards):
    """The board boots after power-on (cause 1), a reset (2), a soft reset (5) and a sleep (4)."""
    main = """
import machine
pin = machine.Pin(5, machine.Pin.OUT)
cause = machine.reset_cause()
print("cause", cause, "level", pin.value())
pin.on()
if cause == 1:
    machine.reset()
elif cause == 2:
    machine.soft_reset()
elif cause == 5:
    machine.deepsleep(1)
"""
    run_main(boards, main)
    console = boards.wait_for("board", "cause 4 level 0")

    assert "cause 2 level 1" in console
    assert "cause 5 level 1" in console


# --- nothing outlives its parent ---


@pytest.mark.parametrize("ending", [signal.SIGKILL, None])
def test_boards_exit_with_their_parent_process(tmp_path, ending):
    """The parent is ended by the signal `ending`, or exits by itself if that is None."""
    # The parent starts a busy board and an idle board, and prints their process ids.
    program = """
import signal, time
from tests.rigs.virtual.boards import VirtualBoards
boards = VirtualBoards(%r)
for name in ("busy", "idle"):
    boards.add(name, files={"main.py": "while True: pass" if name == "busy" else ""})
boards.start_all()
time.sleep(0.1)
print(*[boards.pid(name) for name in boards.names], flush=True)
if %r:
    signal.pause()
"""
    parent = subprocess.Popen(
        [sys.executable, "-c", program % (str(tmp_path), ending is not None)],
        cwd=ROOT,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
    )
    pids = [int(pid) for pid in parent.stdout.readline().split()]

    try:
        assert len(pids) == 2
        if ending is not None:
            assert all(is_running(pid) for pid in pids)
            parent.send_signal(ending)
        parent.wait(REAL_WAIT_S)
        wait_until(lambda: not any(is_running(pid) for pid in pids), REAL_WAIT_S)
    finally:
        parent.stdout.close()
        # If the test has failed, do not leave the boards running.
        for pid in filter(is_running, pids):
            os.kill(pid, signal.SIGKILL)


def test_only_the_owner_can_read_the_files_of_virtual_boards(tmp_path):
    with VirtualBoards(tmp_path) as boards:
        boards.add("board", {"secret": "hidden"})

    assert (tmp_path / "board").stat().st_mode & 0o077 == 0


def test_a_press_interrupts_a_running_board_on_both_edges(boards):
    source = """
import machine, time
button = machine.Pin(4, machine.Pin.IN, machine.Pin.PULL_UP)
button.irq(lambda pin: print("level", pin.value()))
print("ready")
time.sleep(60)
"""
    run_main(boards, source)
    boards.wait_for("board", "ready")

    boards.press("board", 4)

    assert "ready\nlevel 0\nlevel 1" in boards.wait_for("board", "level 1")


def test_held_switch_and_analog_value_outlast_a_power_cut(boards):
    source = """
import machine, time
switch = machine.Pin(4, machine.Pin.IN, machine.Pin.PULL_UP)
while True:
    print("inputs", switch.value(), machine.ADC(34).read())
    time.sleep(1)
"""
    run_main(boards, source)
    boards.wait_for("board", "inputs 1 2048")

    boards.set_input("board", 4, 1)
    boards.wait_for("board", "inputs 0 2048")
    boards.kill("board")
    boards.set_input("board", 34, 0.2)
    boards.start("board")

    boards.wait_for("board", "inputs 0 819")
