"""Whatever is broken, a board restarts or stays at the REPL, and logs the reason."""

import json
import re
import time

import pytest

from raftnow.firmware.apps.settings_files import SETTINGS_FILE
from raftnow.firmware.board.crashes import CRASHES_MAX, LOG, OLD_LOG
from raftnow.host_ui.client.cluster_config import ClusterConfig
from raftnow.raft.message import LEADER
from raftnow.tools.build import compiled, inlined_sources, modules, start_files
from rigs.ports import free_udp_port
from rigs.virtual.boards import PROMPT, VirtualBoardError
from tests.harness.waiting import WAIT_S, wait_until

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


def add(boards, planted=None, files=None, **settings):
    """Add a single-node cluster. `planted` holds sources that replace firmware modules."""
    config = ClusterConfig.create("alone", [1]).node_config(1) | settings
    boards.add("board", config, files=start_files() | (files or {}), modules=frozen(planted))


def start(boards, planted=None, files=None, **settings):
    add(boards, planted, files, **settings)
    boards.start("board")


def frozen(planted=None):
    """Return all firmware modules, with overrides from `planted`, {"raft/core.py": source}."""
    return modules() | {
        "raftnow/" + path: compiled("raftnow/" + path, text.encode())
        for path, text in (planted or {}).items()
    }


def prompt(boards, begin=0):
    """Wait for the REPL prompt, and return the console output from byte `begin` on."""
    return boards.wait_for("board", PROMPT, WAIT_S, begin)


def log(boards):
    boards.kill("board")
    return boards.read_file("board", LOG).decode()


def repair_and_restart(boards, files=None):
    """Repair the firmware and `files`, and check that the board runs after a restart."""
    boards.flash("board", modules())
    boards.write_files("board", files or {})
    begin = boards.log("board").stat().st_size
    boards.start("board")
    boards.wait_for("board", "node 1, up", WAIT_S, begin)


def built_source(path):
    """Return a firmware module's source as it is built.

    The source in the tree may import constants whose names the built firmware no longer has.
    """
    return inlined_sources()["/raftnow/" + path].decode()


def in_step(text):
    """Return a driver that runs `text` at the start of each step while the node is leader."""
    source = built_source("firmware/node/driver.py")
    head = "        frames = self.transport.read_frames()\n"
    assert source.count(head) == 1
    planted = f"        if self.raft.role == {LEADER}:\n            {text}\n"
    return {"firmware/node/driver.py": source.replace(head, planted + head)}


def raising(text):
    """Return a module that runs `text` when it is imported."""
    path = "firmware/board/espnow.py"
    return {path: built_source(path) + f"\n{text}\n"}


BROKEN = {
    "a module lacks an imported name": ({"firmware/board/start.py": ""}, "ImportError"),
    "a module raises": (raising("raise RuntimeError('planted')"), "RuntimeError"),
    "a module exits": (raising("raise SystemExit"), "SystemExit"),
    "a module takes all memory": (raising("x = bytearray(10**7)"), "MemoryError"),
}


@pytest.mark.parametrize("what", BROKEN)
def test_broken_firmware_restarts_three_times_and_then_stays_at_the_prompt(boards, what):
    planted, why = BROKEN[what]
    start(boards, planted)
    console = prompt(boards)
    assert boards.boots("board") == CRASHES_MAX + 1
    assert console.count(why) >= CRASHES_MAX
    assert f"safe mode: {CRASHES_MAX} crashes in a row" in console
    assert "raftnow logs" in console

    entries = log(boards)
    assert entries.count(why) >= CRASHES_MAX
    for n, cause in enumerate(["power on"] + ["reset"] * (CRASHES_MAX - 1), 1):
        assert f"start {n}, " in entries
        assert f"after {cause}: " in entries
    repair_and_restart(boards)


@pytest.mark.parametrize(
    "name, given_up, files",
    [("trial", -7, {}), ("settings", 0, {"/" + SETTINGS_FILE % 7: '{"revision": 1}'})],
)
def test_three_crashes_end_pushed_settings_instead_of_the_firmware(boards, name, given_up, files):
    """The settings end both during their trial and after their trial."""
    text = (
        "import esp32\n"
        "nvs = esp32.NVS('raftnow')\n"
        "if nvs.get_i32('starts') == 1:\n"
        f"    nvs.set_i32({name!r}, 7)\n"
        "    nvs.commit()\n"
        f"assert nvs.get_i32({name!r}) == {given_up}"
    )
    start(boards, raising(text), files)
    boards.wait_for("board", "node 1, up", WAIT_S)

    assert boards.boots("board") == CRASHES_MAX + 1
    assert "without the last change" in log(boards)


def test_restarts_are_delayed_and_a_reset_leaves_safe_mode(boards):
    add(boards, raising("1/0"))
    began = time.monotonic()
    boards.start("board")
    begin = len(prompt(boards))
    assert time.monotonic() - began > CRASHES_MAX * 1.0

    boards.type("board", "import machine; machine.reset()\n")
    console = prompt(boards, begin + len(PROMPT))
    assert console.count("ZeroDivisionError") == CRASHES_MAX
    assert boards.boots("board") == 2 * (CRASHES_MAX + 1)


@pytest.mark.parametrize(
    "broken,why",
    [
        (None, "ImportError"),  # the official MicroPython
        ({"firmware/board/crashes.py": "raise SystemExit\n"}, "SystemExit"),
        ({"firmware/board/clock.py": "1/0\n"}, "ZeroDivisionError"),
    ],
)
def test_a_board_without_its_supervisor_stays_at_the_prompt(boards, broken, why):
    add(boards)
    boards.flash("board", frozen(broken) if broken else None)
    boards.start("board")
    console = prompt(boards)
    assert "safe mode" in console
    assert "raftnow flash" in console
    assert why in console
    assert boards.boots("board") == 1
    assert boards.ask("board", "safe_mode") == "True\n", "boot.py ran to completion"

    boards.kill("board")
    assert why in boards.read_file("board", "raftnow-boot.log").decode()
    repair_and_restart(boards)


@pytest.mark.parametrize(
    "config, says",
    [
        (b"\xff\xff", ""),
        ("[" * 9999, ""),
        ('{"role": "king"}', "role must be "),
        ({"channel": 77}, "channel must be an integer from 1 to 13, not 77"),
        ({"led": 36}, "led is 36: pin can only be input"),
    ],
)
def test_a_broken_config_stays_at_the_prompt(boards, config, says):
    add(boards)
    good = boards.read_file("board", "raftnow-config.json")
    if isinstance(config, dict):
        config = json.dumps(json.loads(good) | config)
    boards.write_files("board", {"/raftnow-config.json": config})
    boards.start("board")
    assert "raftnow: config: " + says in prompt(boards)
    assert boards.boots("board") == 1
    assert "config: " in log(boards)
    repair_and_restart(boards, {"/raftnow-config.json": good})


@pytest.mark.parametrize("is_log_there", [True, False])
def test_a_crash_is_reported_even_if_the_flash_is_full(boards, is_log_there):
    """Older entries are deleted. If there are none, the reason is only printed."""
    files = {"/main.py": FILL}
    if is_log_there:
        files["/" + OLD_LOG] = "x" * 5000
    start(boards, raising("1/0"), files)
    begin = len(prompt(boards))
    assert "full 28" in boards.log("board").read_text()

    boards.kill("board")
    # Removing the file frees the space for its replacement.
    boards.write_files("board", start_files(), ["/main.py"])
    boards.start("board")
    console = prompt(boards, begin)
    assert console.count("ZeroDivisionError") == CRASHES_MAX
    assert "safe mode: 3 crashes" in console
    assert ("could not write" in console) != is_log_there
    if is_log_there:
        assert log(boards).count("ZeroDivisionError(") == CRASHES_MAX


def test_safe_mode_button_pin_is_configurable(boards):
    add(boards, button=9)
    boards.hold("board", 0)
    boards.start("board")
    boards.wait_for("board", "node 1, up")

    boards.kill("board")
    boards.hold("board", 9)
    begin = boards.log("board").stat().st_size
    boards.start("board")
    assert "safe mode: the BOOT button is held" in prompt(boards, begin)

    names = {
        "Generic ESP32 module with ESP32": 0,
        "Generic ESP32S3 module with ESP32S3": 0,
        "ESP32C3 module with ESP32C3": 9,
        "LOLIN_C3_MINI with ESP32-C3FH4": 9,
        "ESP32C6 module with ESP32C6": 9,
        "ESP32C5 module with ESP32C5": 28,
    }
    for name, pin in names.items():
        asked = (
            f"from raftnow.firmware.board.button import default_button; default_button({name!r})"
        )
        output = boards.ask("board", asked)
        assert output == f"{pin}\n", name


@pytest.mark.parametrize("pin", [-1, 48])
def test_a_board_without_a_button_runs(boards, pin):
    add(boards, button=pin)
    boards.hold("board", 0)
    boards.start("board")
    boards.wait_for("board", "node 1, up")


def test_ctrl_c_and_power_cuts_are_not_crashes(boards):
    add(boards)
    for _ in range(CRASHES_MAX + 1):
        begin = boards.log("board").stat().st_size if boards.boots("board") else 0
        boards.start("board")
        boards.wait_for("board", "node 1, up", WAIT_S, begin)

        boards.type("board", "\x03")
        assert "stopped from the keyboard" in prompt(boards, begin)

        begin = boards.log("board").stat().st_size
        boards.type("board", "import machine; machine.reset()\n")
        boards.wait_for("board", "node 1, up", WAIT_S, begin)
        boards.kill("board")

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
def test_a_driver_that_makes_no_progress_is_restarted(boards, text):
    start(boards, in_step(text), watchdog_s=2)
    console = prompt(boards)
    assert console.count("watchdog got triggered") == CRASHES_MAX
    assert boards.boots("board") == CRASHES_MAX + 1
    assert f"safe mode: {CRASHES_MAX} crashes" in console
    assert log(boards).count("after watchdog: the watchdog has restarted the board") == CRASHES_MAX
    repair_and_restart(boards)


def test_the_watchdog_is_fed_and_does_not_disturb_the_prompt(boards):
    start(boards, watchdog_s=2)
    boards.wait_for("board", "node 1, up")

    time.sleep(2.5)
    boards.type("board", "\x03")
    prompt(boards)
    time.sleep(2.5)
    assert boards.ask("board", "6 * 7") == "42\n"
    assert boards.boots("board") == 1


def test_a_collector_has_a_watchdog_too(boards):
    source = built_source("collector/bridge.py")
    head = "        self._poll_radio(now_ms)\n"
    hung = {"collector/bridge.py": source.replace(head, "        while True: pass\n")}
    assert source.count(head) == 1

    config = {"role": "collector", "udp_port": free_udp_port(), "watchdog_s": 2}
    config |= {"cluster": "demo", "discovery_key": "00" * 32}
    boards.add("board", config, files=start_files(), modules=frozen(hung))
    boards.start("board")
    boards.wait_for("board", "watchdog got triggered")

    boards.kill("board")
    begin = boards.log("board").stat().st_size
    boards.flash("board", modules())
    boards.start("board")
    boards.wait_for("board", "collector, UDP port", WAIT_S, begin)

    boots = boards.boots("board")
    time.sleep(2.5)
    assert boards.boots("board") == boots


def test_a_crash_for_lack_of_memory_is_logged(boards):
    """The heap is full, even while the entry is written."""
    grab = """global kept; kept = None; size = 4096
            while True:
                try:
                    kept = [kept, bytearray(size)]
                except MemoryError:
                    if size == 8: raise
                    size //= 2"""
    start(boards, in_step(grab), watchdog_s=10)
    console = prompt(boards)
    assert f"safe mode: {CRASHES_MAX} crashes" in console
    assert "triggered" not in console

    entries = log(boards)
    assert entries.count("MemoryError(") == CRASHES_MAX
    locations = re.findall(r'driver\.py", line \d+, in step\n', entries)
    assert len(locations) == CRASHES_MAX, "the traceback shows where it was"


# --- the LED ---


def levels(boards, seconds):
    """Return the set of levels that the LED on GPIO 2 shows during `seconds`."""
    seen = set()
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        seen.add(boards.level("board", 2))
        time.sleep(0.01)
    return seen


@pytest.mark.parametrize("led_low,shines", [(False, 1), (True, 0)])
def test_the_led_shows_the_leader_and_is_off_at_the_prompt(boards, led_low, shines):
    start(boards, led=2, led_low=led_low)
    boards.wait_for("board", "node 1, up")
    # The LED shines steadily once the node has become the leader.
    wait_until(lambda: levels(boards, 1) == {shines})
    assert levels(boards, 2.2) == {shines}

    boards.type("board", "\x03")
    prompt(boards)
    assert levels(boards, 0.3) == {1 - shines}


def test_app_is_restarted_even_if_its_error_cannot_be_reported(boards):
    """This happens, for example, when memory is exhausted."""
    app = """
class Odd:
    def __repr__(self):
        raise MemoryError

async def main(cluster):
    raise ValueError(Odd())
"""
    start(boards, files={"/app.py": app})
    boards.wait_for("board", "restarts in 2 s")


def test_node_runs_its_app_and_says_so_if_the_file_system_fails(boards):
    source = built_source("firmware/board/files.py")
    failing = source + "\ndef open(*arguments):\n    raise OSError(5)\n"
    app = b"async def main(cluster):\n    await cluster.set('k', 1)\n    print('written')\n"
    start(boards, {"firmware/board/files.py": failing}, {"app.py": app})
    boards.wait_for("board", "the file system fails", WAIT_S)
    boards.wait_for("board", "written", WAIT_S)

    assert boards.boots("board") == 1
