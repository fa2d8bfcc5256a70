"""Whatever is broken, a board restarts or stays at the REPL, and logs the reason."""

import json
import re
import time

import pytest

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.firmware.apps.settings_files import SETTINGS_FILE
from raftnow.firmware.board.crashes import CRASHES_MAX, LOG, OLD_LOG
from raftnow.raft.wire.message import LEADER
from raftnow.tools.build import compiled, inlined_sources, modules, start_files
from tests.rigs.network.ports import free_udp_port
from tests.rigs.virtual.boards import PROMPT, VirtualBoardError
from tests.support.harness.waiting import WAIT_S, wait_until

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards")]

FILL = """
n = 0
for size in (65536, 4096, 100):
    try:
        while True:
            with open("filler%d" % n, "wb") as file:
                file.write(bytes(size))
            n += 1
    except OSError as error:
        print("full", error)
"""


def add_board(boards, planted=None, files=None, **settings):
    """Add a single-node cluster. `planted` holds sources that replace firmware modules."""
    config = ClusterConfig.create("alone", [1]).node_config(1) | settings
    boards.add(
        "board", config, files=start_files() | (files or {}), modules=firmware_modules(planted)
    )


def start_board(boards, planted=None, files=None, **settings):
    add_board(boards, planted, files, **settings)
    boards.start("board")


def firmware_modules(planted=None):
    """Return all firmware modules. `planted` replaces some, as in {"raft/core.py": source}."""
    return modules() | {
        "raftnow/" + path: compiled("raftnow/" + path, text.encode())
        for path, text in (planted or {}).items()
    }


def wait_for_prompt(boards, log_offset=0):
    """Wait for the REPL prompt, and return the console output from byte `log_offset` on."""
    return boards.wait_for("board", PROMPT, WAIT_S, log_offset)


def stop_and_read_crash_log(boards):
    boards.kill("board")
    return boards.read_file("board", LOG).decode()


def repair_and_restart(boards, files=None):
    """Repair the firmware and `files`, and check that the board runs after a restart."""
    boards.flash("board", modules())
    boards.write_files("board", files or {})
    log_offset = boards.log("board").stat().st_size
    boards.start("board")
    boards.wait_for("board", "node 1, up", WAIT_S, log_offset)


def built_source(path):
    """Return a firmware module's source after the build has transformed it.

    The original source may import constants that no longer exist in the built firmware.
    """
    return inlined_sources()["/raftnow/" + path].decode()


def plant_in_step(text):
    """Return {path: source} of a driver that runs `text` in each step while its node leads."""
    source = built_source("firmware/node/driver.py")
    anchor = "        outcome = self.transport.read_frames()\n"
    assert source.count(anchor) == 1
    planted = f"        if self.raft.role == {LEADER}:\n            {text}\n"
    return {"firmware/node/driver.py": source.replace(anchor, planted + anchor)}


def plant_at_import(text):
    """Return {path: source} of a firmware module that runs `text` when it is imported."""
    path = "firmware/board/espnow.py"
    return {path: built_source(path) + f"\n{text}\n"}


# Deferred by lambdas, because building the firmware would slow down the collection of all tests.
BROKEN = {
    "a module lacks an imported name": (lambda: {"firmware/board/start.py": ""}, "ImportError"),
    "a module raises": (lambda: plant_at_import("raise RuntimeError('planted')"), "RuntimeError"),
    "a module exits": (lambda: plant_at_import("raise SystemExit"), "SystemExit"),
    "a module takes all memory": (lambda: plant_at_import("x = bytearray(10**7)"), "MemoryError"),
}


@pytest.mark.parametrize("what", BROKEN)
def test_broken_firmware_restarts_three_times_and_then_stays_at_the_prompt(boards, what):
    # `plant` breaks the firmware, and `why` is the error text that it causes.
    plant, why = BROKEN[what]
    start_board(boards, plant())
    console = wait_for_prompt(boards)
    assert boards.boots("board") == CRASHES_MAX + 1
    assert console.count(why) >= CRASHES_MAX
    assert f"safe mode: {CRASHES_MAX} crashes in a row" in console
    assert "raftnow logs" in console

    # The crash log records each crash, with the boot number and the reset cause.
    entries = stop_and_read_crash_log(boards)
    assert entries.count(why) >= CRASHES_MAX
    boot_causes = ["power on"] + ["reset"] * (CRASHES_MAX - 1)
    for boot, cause in enumerate(boot_causes, 1):
        assert f"start {boot}, " in entries
        assert f"after {cause}: " in entries
    repair_and_restart(boards)


@pytest.mark.parametrize(
    "name, value_after_fallback, files",
    [("trial", -7, {}), ("settings", 0, {"/" + SETTINGS_FILE % 7: '{"revision": 1}'})],
)
def test_three_crashes_discard_pushed_settings_instead_of_entering_safe_mode(
    boards, name, value_after_fallback, files
):
    """The planted code imitates pushed settings that crash the firmware.

    At the first boot, it records in NVS that push number 7 is in use. It then crashes at every boot
    until the NVS entry `name` is `value_after_fallback`. The firmware writes that value when it
    discards the settings.
    """
    text = (
        "import esp32\n"
        "nvs = esp32.NVS('raftnow')\n"
        "if nvs.get_i32('starts') == 1:\n"
        f"    nvs.set_i32({name!r}, 7)\n"
        "    nvs.commit()\n"
        f"assert nvs.get_i32({name!r}) == {value_after_fallback}"
    )
    start_board(boards, plant_at_import(text), files)
    boards.wait_for("board", "node 1, up", WAIT_S)

    assert boards.boots("board") == CRASHES_MAX + 1
    assert "without the last change" in stop_and_read_crash_log(boards)


def test_restarts_are_delayed_and_a_reset_leaves_safe_mode(boards):
    add_board(boards, plant_at_import("1/0"))
    began = time.monotonic()
    boards.start("board")
    log_offset = len(wait_for_prompt(boards))
    assert time.monotonic() - began > CRASHES_MAX * 1.0, "each restart waits for a second"

    # After a reset, the board tries the broken firmware again, until it is back in safe mode.
    boards.type("board", "import machine; machine.reset()\n")
    console = wait_for_prompt(boards, log_offset + len(PROMPT))
    assert console.count("ZeroDivisionError") == CRASHES_MAX
    boots_until_safe_mode = CRASHES_MAX + 1
    assert boards.boots("board") == 2 * boots_until_safe_mode


@pytest.mark.parametrize(
    "broken,why",
    [
        (None, "ImportError"),  # the official MicroPython
        ({"firmware/board/crashes.py": "raise SystemExit\n"}, "SystemExit"),
        ({"firmware/board/clock.py": "1/0\n"}, "ZeroDivisionError"),
    ],
)
def test_a_board_without_its_supervisor_stays_at_the_prompt(boards, broken, why):
    add_board(boards)
    # Flash a broken firmware, or none at all.
    boards.flash("board", firmware_modules(broken) if broken else None)
    boards.start("board")
    console = wait_for_prompt(boards)
    assert "safe mode" in console
    assert "raftnow flash" in console
    assert why in console
    assert boards.boots("board") == 1
    assert boards.ask("board", "safe_mode") == "True\n", "boot.py ran to completion"

    boards.kill("board")
    assert why in boards.read_file("board", "raftnow-boot.log").decode()
    repair_and_restart(boards)


@pytest.mark.parametrize(
    "config, message",
    [
        (b"\xff\xff", ""),
        ("[" * 9999, ""),
        ('{"role": "king"}', "role must be "),
        ({"channel": 77}, "channel must be an integer from 1 to 13, not 77"),
        ({"led": 36}, "led is 36: pin can only be input"),
    ],
)
def test_a_broken_config_stays_at_the_prompt(boards, config, message):
    add_board(boards)
    good = boards.read_file("board", "raftnow-config.json")
    # `config` is either a dict of changes to the good config, or the whole content of the file.
    if isinstance(config, dict):
        config = json.dumps(json.loads(good) | config)
    boards.write_files("board", {"/raftnow-config.json": config})
    boards.start("board")
    assert "raftnow: config: " + message in wait_for_prompt(boards)
    assert boards.boots("board") == 1
    assert "config: " in stop_and_read_crash_log(boards)
    repair_and_restart(boards, {"/raftnow-config.json": good})


@pytest.mark.parametrize("is_log_there", [True, False])
@pytest.mark.nightly
def test_a_crash_is_reported_even_if_the_flash_is_full(boards, is_log_there):
    """An old crash log is deleted to make room. If there is none, the crash is only printed."""
    files = {"/main.py": FILL}
    if is_log_there:
        files["/" + OLD_LOG] = "x" * 5000
    start_board(boards, plant_at_import("1/0"), files)
    log_offset = len(wait_for_prompt(boards))
    # FILL has written until it got error 28, ENOSPC.
    assert "full 28" in boards.log("board").read_text()

    boards.kill("board")
    # The flash is full, so the old main.py must be removed to make room for the new one.
    boards.write_files("board", start_files(), ["/main.py"])
    boards.start("board")
    console = wait_for_prompt(boards, log_offset)
    assert console.count("ZeroDivisionError") == CRASHES_MAX
    assert "safe mode: 3 crashes" in console
    if is_log_there:
        assert "could not write" not in console
        assert stop_and_read_crash_log(boards).count("ZeroDivisionError(") == CRASHES_MAX
    else:
        assert "could not write" in console


def test_button_gives_safe_mode_after_a_reset_but_not_after_a_deep_sleep(boards):
    """The button's pin may be the one that wakes a battery node."""
    add_board(boards)
    boards.hold("board", 0)
    boards.start("board")
    assert "safe mode: the BOOT button is held" in wait_for_prompt(boards)

    boards.type("board", "import machine; machine.deepsleep(10)\r")

    assert boards.wait_for("board", "node 1, up").count("safe mode") == 1


def test_safe_mode_button_pin_is_configurable(boards):
    add_board(boards, button=9)
    # Holding the default pin, 0, no longer has any effect.
    boards.hold("board", 0)
    boards.start("board")
    boards.wait_for("board", "node 1, up")

    boards.kill("board")
    boards.hold("board", 9)
    log_offset = boards.log("board").stat().st_size
    boards.start("board")
    assert "safe mode: the BOOT button is held" in wait_for_prompt(boards, log_offset)

    # Without the setting, the pin depends on the chip.
    default_pins = {
        "Generic ESP32 module with ESP32": 0,
        "Generic ESP32S3 module with ESP32S3": 0,
        "ESP32C3 module with ESP32C3": 9,
        "LOLIN_C3_MINI with ESP32-C3FH4": 9,
        "ESP32C6 module with ESP32C6": 9,
        "ESP32C5 module with ESP32C5": 28,
    }
    for name, pin in default_pins.items():
        code = f"from raftnow.firmware.board.button import default_button; default_button({name!r})"
        output = boards.ask("board", code)
        assert output == f"{pin}\n", name


@pytest.mark.parametrize("pin", [-1, 48])
def test_a_board_without_a_button_runs(boards, pin):
    """Neither -1 (no button) nor 48 (no such pin) makes the board use the default pin, 0."""
    add_board(boards, button=pin)
    boards.hold("board", 0)
    boards.start("board")
    boards.wait_for("board", "node 1, up")


def test_ctrl_c_and_power_cuts_are_not_crashes(boards):
    add_board(boards)
    # If either kind of stop counted as a crash, this many rounds would end in safe mode.
    for _ in range(CRASHES_MAX + 1):
        # `log_offset` makes each wait ignore the console output from before.
        log_offset = boards.log("board").stat().st_size if boards.boots("board") else 0
        boards.start("board")
        boards.wait_for("board", "node 1, up", WAIT_S, log_offset)

        boards.type("board", "\x03")
        assert "stopped from the keyboard" in wait_for_prompt(boards, log_offset)

        log_offset = boards.log("board").stat().st_size
        # Start the firmware again, and this time cut the power.
        boards.type("board", "import machine; machine.reset()\n")
        boards.wait_for("board", "node 1, up", WAIT_S, log_offset)
        boards.kill("board")

    # No crash log was ever created.
    with pytest.raises(VirtualBoardError, match="ENOENT"):
        boards.read_file("board", LOG)


# --- the watchdog ---


@pytest.mark.parametrize(
    "text",
    [
        "while True: pass",
        # The main loop keeps running, but makes no progress.
        "return self._due_ms",
    ],
)
@pytest.mark.busy_loop
@pytest.mark.nightly
def test_a_driver_that_makes_no_progress_is_restarted(boards, text):
    start_board(boards, plant_in_step(text), watchdog_s=2)
    console = wait_for_prompt(boards)
    assert console.count("watchdog got triggered") == CRASHES_MAX
    # After each crash, one more boot releases the pins.
    assert boards.boots("board") == 1 + 2 * CRASHES_MAX
    assert f"safe mode: {CRASHES_MAX} crashes" in console

    entries = stop_and_read_crash_log(boards)
    assert entries.count("after watchdog: the watchdog has restarted the board") == CRASHES_MAX
    repair_and_restart(boards)


def test_the_watchdog_is_fed_and_does_not_disturb_the_prompt(boards):
    start_board(boards, watchdog_s=2)
    boards.wait_for("board", "node 1, up")

    # Wait for longer than the watchdog's 2 s: first while the node runs, and then at the prompt.
    time.sleep(2.5)
    boards.type("board", "\x03")
    wait_for_prompt(boards)
    time.sleep(2.5)
    assert boards.ask("board", "6 * 7") == "42\n"
    assert boards.boots("board") == 1


@pytest.mark.busy_loop
def test_a_collector_has_a_watchdog_too(boards):
    # Plant an endless loop in the collector's code.
    source = built_source("collector/bridge.py")
    anchor = "        self._poll_radio(now_ms)\n"
    hung = {"collector/bridge.py": source.replace(anchor, "        while True: pass\n")}
    assert source.count(anchor) == 1

    config = {"role": "collector", "udp_port": free_udp_port(), "watchdog_s": 2}
    config |= {"cluster": "demo", "discovery_key": "00" * 32}
    boards.add("board", config, files=start_files(), modules=firmware_modules(hung))
    boards.start("board")
    boards.wait_for("board", "watchdog got triggered")

    # Flash the firmware without that loop.
    boards.kill("board")
    log_offset = boards.log("board").stat().st_size
    boards.flash("board", modules())
    boards.start("board")
    boards.wait_for("board", "collector, UDP port", WAIT_S, log_offset)

    # The repaired collector feeds its watchdog, so it runs for longer than the watchdog's 2 s.
    boots = boards.boots("board")
    time.sleep(2.5)
    assert boards.boots("board") == boots


def test_a_crash_for_lack_of_memory_is_logged(boards):
    """The heap is full, even while the entry is written."""
    fill_heap = """global kept; kept = None; size = 4096
            while True:
                try:
                    kept = [kept, bytearray(size)]
                except MemoryError:
                    if size == 8: raise
                    size //= 2"""
    start_board(boards, plant_in_step(fill_heap), watchdog_s=10)
    console = wait_for_prompt(boards)
    assert f"safe mode: {CRASHES_MAX} crashes" in console
    assert "triggered" not in console

    entries = stop_and_read_crash_log(boards)
    assert entries.count("MemoryError(") == CRASHES_MAX
    locations = re.findall(r'driver\.py", line \d+, in step\n', entries)
    assert len(locations) == CRASHES_MAX, "the traceback shows where it was"


# --- the LED ---


def led_levels(boards, seconds):
    """Return the set of levels that the LED on GPIO 2 shows during `seconds`."""
    seen = set()
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        seen.add(boards.level("board", 2))
        time.sleep(0.01)
    return seen


@pytest.mark.parametrize("led_low,lit_level", [(False, 1), (True, 0)])
def test_the_led_shows_the_leader_and_is_off_at_the_prompt(boards, led_low, lit_level):
    start_board(boards, led=2, led_low=led_low)
    boards.wait_for("board", "node 1, up")
    # The LED shines steadily once the node has become the leader.
    wait_until(lambda: led_levels(boards, 1) == {lit_level})
    assert led_levels(boards, 2.2) == {lit_level}

    boards.type("board", "\x03")
    wait_for_prompt(boards)
    assert led_levels(boards, 0.3) == {1 - lit_level}


def test_app_is_restarted_even_if_its_error_cannot_be_reported(boards):
    """This happens, for example, when memory is exhausted."""
    app = """
class Odd:
    def __repr__(self):
        raise MemoryError

async def main(cluster):
    raise ValueError(Odd())
"""
    start_board(boards, files={"/app.py": app})
    boards.wait_for("board", "restarts in 2 s")


def test_node_runs_its_app_and_says_so_if_the_file_system_fails(boards):
    # Make every `open` in files.py fail with an I/O error.
    source = built_source("firmware/board/files.py")
    failing = source + "\ndef open(*arguments):\n    raise OSError(5)\n"
    app = b"async def main(cluster):\n    await cluster.set('k', 1)\n    print('written')\n"
    start_board(boards, {"firmware/board/files.py": failing}, {"app.py": app})
    boards.wait_for("board", "the file system fails", WAIT_S)
    boards.wait_for("board", "written", WAIT_S)

    assert boards.boots("board") == 1
