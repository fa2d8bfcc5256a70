"""The portable tests, run on the official MicroPython build for a chip.

Unlike in a host build, small integers end at 2**30 there, and ticks wrap around at that value.
"""

import functools
import json
import re

import pytest

from raftnow.client.paths import ROOT
from raftnow.firmware.apps.run import NO_ESPNOW
from raftnow.tools.image.firmware import BLANK
from tests.rigs.chip.interpreter import (
    STUB_HARDWARE,
    OfficialInterpreter,
    ProgramError,
    with_firmware,
)
from tests.rigs.unix_port import portable
from tests.support.emulated_chip import STUB_MODULES
from tests.support.harness.marks import nightly_except

pytestmark = [pytest.mark.slow, pytest.mark.needs("images")]

WRAP_MS = 1 << 30
# The clock starts this long before the ticks wrap.
LEAD_MS = 1000
# Some tests keep whole flash chips in memory.
HEAP_BYTES = 4 << 20
ARGUMENTS_AT = 0x20000000
# Left out, because each takes 6 seconds or more in the emulator.
SLOW = {
    "acks",
    "boots",
    "cluster",
    "corruption",
    "driver",
    "fault_injection",
    "identity",
    "join",
    "journal",
    "membership",
    "neighbours",
    "nodes",
    "peers",
    "proposals",
    "restarts",
    "ring_storage",
    "service",
    "settings",
    "snapshot",
    "written_files",
}
# The portable tests that need files or sockets, which the emulator lacks.
FILES = {"gateway", "gateway_entities", "gateway_faults", "crashes"}
# The portable tests that need floats. Float arithmetic calls functions in the chip's ROM, and the
# emulator has no ROM.
FLOATS = {"cluster_arguments"}
MODULES = [
    name for name in portable.MODULES if name.split(".test_")[1] not in SLOW | FILES | FLOATS
]
DAILY = {f"raft.test_{name}" for name in ("election", "replication", "lease", "wire", "allocation")}
DAILY |= {"firmware.node.test_cluster_clock", "firmware.store.test_text"}

# The modules of the simulator and the rigs that the portable tests import.
STAND_INS = [
    "raftnow/tools/__init__.py",
    "raftnow/tools/sim/__init__.py",
    "raftnow/tools/sim/hardware/__init__.py",
    "raftnow/tools/sim/hardware/memory_flash.py",
    "raftnow/tools/sim/hardware/memory_storage.py",
    "raftnow/tools/sim/medium/__init__.py",
    "raftnow/tools/sim/medium/memory_router.py",
    "raftnow/tools/sim/medium/wifi_driver.py",
    "tests/rigs/__init__.py",
    "tests/rigs/portable/__init__.py",
    "tests/rigs/portable/rng.py",
    "tests/rigs/portable/memory_broker.py",
]

START = b"""\
import json, sys, uctypes
size = uctypes.bytearray_at(%d, 1)[0]
sys.argv[:] = json.loads(uctypes.bytearray_at(%d, size))
__import__(sys.argv[0])
""" % (ARGUMENTS_AT, ARGUMENTS_AT + 1)


@functools.cache
def application(has_library):
    """Return the official application with the firmware and the portable tests frozen in.

    The result would be too big for a real chip. `has_library` adds the unchanged source of raft/.
    The tests of `RawNode` need it, because the firmware's build leaves that class out.
    """
    paths = list(portable.FILES)
    if has_library:
        paths += [
            path for path in (ROOT / "raftnow/raft").rglob("*.py") if path.stem != "interfaces"
        ]
    tests = {str(path.relative_to(ROOT)): path.read_bytes() for path in paths}
    tests |= {name: (ROOT / name.removeprefix("raftnow/")).read_bytes() for name in STAND_INS}
    return with_firmware({**tests, "start.py": START})


def run(module, *arguments):
    """Run a module of tests/support/portable with arguments, and return its output."""
    text = json.dumps(["tests.support.portable." + module, *arguments]).encode()
    image = application(has_library="raft.test_raw_node" in arguments)
    # The chip's clock starts shortly before it wraps.
    with OfficialInterpreter(image, HEAP_BYTES, WRAP_MS - LEAD_MS) as python:
        # START reads one length byte, and then that many bytes of JSON.
        python.put(ARGUMENTS_AT, bytes([len(text)]) + text)
        return python.run("start", limit_s=200)


@pytest.mark.parametrize("module", nightly_except(DAILY, MODULES))
def test_portable(module):
    """The ticks start just before they wrap."""
    printed = run("run", "--begin", str(WRAP_MS - LEAD_MS), module)
    assert f"{len(portable.MODULES[module])} passed, 0 failed" in printed, printed


def test_a_leader_stays_leader_when_the_ticks_wrap():
    summary = re.fullmatch(r"(\d+) ms, (\d+) writes, 1 leader\n", run("over_the_wrap"))
    assert summary

    elapsed_ms, writes = map(int, summary.groups())
    assert elapsed_ms > LEAD_MS  # The run has lasted beyond the wrap.
    assert writes > 10


def test_module_without_tests_passes_nothing_and_a_missing_module_raises():
    # Runs tests/support/portable/run.py on network.py, which has only helpers.
    assert "0 passed, 0 failed" in run("run", "support.portable.network")
    with pytest.raises(ProgramError, match="ImportError"):
        run("no_such_module")


# A replacement for MicroPython's module `flashbdev`, with a blank flash device.
FLASHBDEV = b"""
class Blank:
    data = bytearray(b"\\xff" * 65536)

    def readblocks(self, block, buffer, start=0):
        at = 4096 * block + start
        buffer[:] = memoryview(self.data)[at : at + len(buffer)]

    def writeblocks(self, block, data, start=0):
        at = 4096 * block + start
        self.data[at : at + len(data)] = data

    def ioctl(self, what, _):
        return {4: 16, 5: 4096}.get(what, 0)

    def info(self):
        return 1, 0x81, 0, 65536, "vfs", False

bdev = Blank()
"""


def test_unconfigured_board_prints_setup_instructions():
    start = b"import _boot; exec(open('main.py').read())"
    modules = {"inisetup.py": BLANK.encode(), "flashbdev.py": FLASHBDEV, "start.py": start}

    with OfficialInterpreter(with_firmware(modules)) as python:
        assert "in no cluster yet. To add it, run: raftnow flash" in python.run("start")


def run_source(source: str) -> list[str]:
    """Run `source` with the firmware importable, and return the lines that it prints."""
    script = STUB_MODULES + source
    with OfficialInterpreter(with_firmware({"start.py": script.encode()})) as python:
        return python.run("start").splitlines()


OPENS_A_RUN = """
import machine
from raftnow.firmware.board.board_runner import BoardPlatform
from raftnow.firmware.apps.run import Run

class Driver:
    raft = None
    state_machine = type("StateMachine", (), {})()

class Platform:
    sleep_ms = None
    print_line = None

BoardPlatform.open(Platform, Run(Driver, Platform))
"""
POWERS_DOWN = """
for module in ("machine", "umachine"):
    for name in ("deepsleep", "lightsleep", "sleep", "bootloader"):
        try:
            getattr(__import__(module), name)()
        except BaseException as error:
            print(name, type(error).__name__)
"""


def test_an_app_cannot_reach_the_functions_that_power_down_the_chip():
    """The runner replaces those functions. It can do that only if `machine` is a Python module."""
    rejected = [name + " RuntimeError" for name in ("lightsleep", "sleep", "bootloader")]
    raised = ["deepsleep SleepRequest", *rejected]

    # The script calls each function through `machine`, and again through `umachine`.
    assert run_source(OPENS_A_RUN + POWERS_DOWN) == 2 * raised


# The emulator has no UART driver, so a recorder takes the place of each stand-in.
RESTARTS_BY_FORCE = """
import machine, struct, uctypes
from raftnow.firmware.board import board_runner, uarts

class Recorder:
    def __init__(self, stand_in):
        self.stand_in = stand_in

    def deinit(self):
        print(type(self.stand_in) is machine.UART, uctypes.bytes_at(id(self.stand_in), 8)[4])

uarts.sleep_us = lambda us: print("waits", us)
uarts.unpack = lambda *arguments: [Recorder(*struct.unpack(*arguments))]
board_runner._power_functions.update(deepsleep=lambda ms: print("sleeps"), reset=lambda: None)
board_runner.BoardPlatform.force_restart(None, "")
"""


def test_forced_restart_lets_the_uarts_send_and_closes_them_before_it_sleeps():
    assert run_source(RESTARTS_BY_FORCE) == ["waits 32000", "True 1", "True 2", "sleeps"]


GUARDS_OUTPUTS = b"""
import micropython
from machine import Pin, Signal, mem32
from raftnow.firmware.api.backend import Backend
from raftnow.firmware.api.cluster import Cluster

backend = Backend(type("Replica", (), {"raft": None}))
pump = Cluster(backend).output(Pin(4), lock="pump")
relay = Cluster(backend).output(Signal(Pin(5), invert=True), lock="pump")

def guard(_):
    micropython.heap_lock()
    backend.switch_off()
    micropython.heap_unlock()

def arm(branches):
    for _ in range(branches):
        micropython.schedule(id, 0)
    micropython.schedule(guard, 0)

for branches in range(7):
    backend.switch_off("pump", is_entering=True)
    micropython.schedule(arm, branches)
    pump.on()
    relay.on()
    for _ in range(20):
        pass
    mem32[%d] = 0
"""
GPIO_OUT_W1TS = 0x60004008
GPIO_OUT_W1TC = 0x6000400C
UNUSED_REGISTER = 0x600F0000


def test_guard_switches_outputs_off_without_heap_at_whichever_branch_it_runs():
    both_on = 1 << 4
    both_off = 1 << 5
    levels = [0]
    final_levels = []

    with OfficialInterpreter(with_firmware({"start.py": GUARDS_OUTPUTS % UNUSED_REGISTER})) as chip:
        chip.watch_register(GPIO_OUT_W1TS, lambda bits: levels.append(levels[-1] | bits))
        chip.watch_register(GPIO_OUT_W1TC, lambda bits: levels.append(levels[-1] & ~bits))
        chip.watch_register(UNUSED_REGISTER, lambda _: final_levels.append(levels[-1]))
        chip.run("start")

    assert both_on in levels
    assert final_levels == 7 * [both_off]


def test_the_wake_reason_can_be_cleared_for_the_next_app():
    source = """
machine.wake_reason = lambda: machine.EXT0_WAKE
BoardPlatform.clear_wake_reason(Platform)
from umachine import wake_reason
print(wake_reason())
"""

    assert run_source(OPENS_A_RUN + source) == ["0"]


def test_an_app_cannot_reach_espnow():
    source = """
for line in "import espnow", "import aioespnow", "import _espnow; _espnow.ESPNowBase":
    try:
        exec(line)
    except ImportError as error:
        print(error)
"""
    assert run_source(OPENS_A_RUN + source) == 3 * [NO_ESPNOW]


def test_replaced_modules_work_with_a_star_import_and_in_the_libraries_of_the_image():
    source = """
from network import *
import ssl, requests, umqtt.simple, usocket
print(STA_IF, ssl.CERT_REQUIRED, requests.socket is umqtt.simple.socket is usocket)
print(usocket.getaddrinfo.__name__)  # the stub has no such function
"""
    assert run_source(OPENS_A_RUN + source) == ["0 2 True", "getaddrinfo"]


def test_heap_that_grows_into_psram_is_noticed_but_packets_are_not():
    """First, packets take 110 KB of ESP-IDF's free memory, which is `region[1]`.

    Then a large allocation makes Python's heap grow.
    """
    source = b"""
import sys
region = [0, 2_000_000, 150_000, 0]
class esp32:
    HEAP_DATA = 4
    idf_heap_info = lambda kind: [region]
sys.modules["esp32"] = esp32
from raftnow.firmware.board.stopper import has_heap_grown
region[1] -= 110_000
print(has_heap_grown())
hoard = bytearray(100_000)
region[1] -= 100_000
print(has_heap_grown())
"""
    with OfficialInterpreter(with_firmware({"start.py": source}), 100_000) as python:
        python.offer_memory(largest_block=lambda: 150_000, on_change=lambda size: None)
        assert python.run("start").split() == ["False", "True"]


def test_heap_is_measured_once_for_a_drivers_buffer_and_again_when_it_takes_bluetooths_memory():
    """ESP-IDF's free bytes were seen on emulated chips: with a router, a UART, and a new area."""
    source = b"""
import sys
region = [0, 40_900, 24_576, 0]
class esp32:
    HEAP_DATA = 4
    idf_heap_info = lambda kind: [region]
sys.modules["esp32"] = esp32
from raftnow.firmware.board import supervisor
supervisor.has_bluetooth_memory = True
from raftnow.firmware.board import stopper
measure = stopper._heap_size
stopper._heap_size = lambda: print("measures") or measure()
for region[1] in 17_000, 17_000, 40_900:
    print(stopper.has_heap_grown())
hoard = bytearray(100_000)
region[1] = 16_328
print(stopper.has_heap_grown())
"""
    with OfficialInterpreter(with_firmware({"start.py": source}), 100_000) as python:
        python.offer_memory(largest_block=lambda: 150_000, on_change=lambda size: None)
        assert python.run("start").split() == ["measures", *["False"] * 3, "measures", "True"]


def test_asyncio_without_a_private_name_is_rejected_with_a_clear_error():
    source = "import asyncio; del asyncio.core._io_queue; import raftnow.firmware.apps.runner"
    with pytest.raises(ProgramError, match="ImportError: asyncio lacks '_io_queue'"):
        run_source(source)


INTERRUPTS = """
import micropython
from raftnow.firmware.board import stopper

micropython.kbd_intr(3)
try:
    stopper.send_ctrl_c()
    while True:
        pass
except KeyboardInterrupt as error:
    print(stopper.is_ctrl_c(error), stopper.is_ctrl_c(KeyboardInterrupt()))
micropython.kbd_intr(-1)
print(stopper.is_ctrl_c(KeyboardInterrupt()))
"""


def test_ctrl_c_differs_from_a_keyboard_interrupt_that_an_app_raises():
    """The two differ even if the app has disabled Ctrl-C in order to read binary data from USB."""
    # The script prints `is_ctrl_c()` for a real Ctrl-C and for the app's own exception. Then it
    # disables Ctrl-C, and asks about the app's exception again.
    assert run_source(INTERRUPTS) == ["True False", "False"]


CAPTURES = """
import gc, micropython, os, struct
from raftnow.firmware.board import stopper, supervisor
from raftnow.firmware.board.console import QUERY

console = supervisor.console
os.dupterm(console)
micropython.kbd_intr(3)

def kept():
    return console.read_log(struct.pack(QUERY, 0, 0), 1000)[10:]

%s
"""
STOPS_A_PRINTING_APP = """
def stop(_=None):
    stopper.send_ctrl_c()

stopped = 0
for send in (stop, lambda: micropython.schedule(stop, None)):
    try:
        send()
        print("busy")  # the next jump must not be in the console, which would swallow the Ctrl-C
        for _ in range(100):
            print("still busy")
    except KeyboardInterrupt:
        stopped += 1
print("after")
print(stopped, os.dupterm(None) is console, b"after" in kept())
"""
NEEDS_NO_MORE_HEAP = """
def flood():
    for size in (1, 446, 447, 448, 3000, 10):
        print("x" * size)

def used():
    gc.collect()
    return gc.mem_alloc()

def check():
    before = used()
    flood()
    grown = used() - before
    micropython.heap_lock()
    print("lost")
    micropython.heap_unlock()
    print("after")
    print(grown > 0, kept().split(b"\\r")[0])

check()
"""


def test_stopper_interrupts_an_app_that_prints_and_the_console_keeps_capturing():
    last_line = run_source(CAPTURES % STOPS_A_PRINTING_APP)[-1]
    stops, is_attached, has_captured = last_line.split()

    # The script sends Ctrl-C twice: directly, and through `micropython.schedule`.
    assert stops == "2"
    assert is_attached == "True"
    assert has_captured == "True"


def test_console_does_not_grow_and_survives_a_full_heap():
    last_line = run_source(CAPTURES % NEEDS_NO_MORE_HEAP)[-1]
    has_grown, first_line_kept = last_line.split()

    assert has_grown == "False"
    # The script prints "lost" while the heap is locked, and "after" once it is unlocked.
    assert first_line_kept == "b'after'"


GROWS_HEAP = """
from stub_hardware import put_modules
put_modules(b"", None, None, None)
import esp32
esp32.idf_heap_info = lambda kind: [(0, 98_304, %d, 0)]
from raftnow.firmware.board import hardware
hardware.grow_heap(False)
"""


@pytest.mark.parametrize("largest_bytes", [49_152, 53_248])
def test_heap_grows_into_a_small_largest_block(largest_bytes):
    script = GROWS_HEAP % largest_bytes
    sources = {STUB_HARDWARE.name: STUB_HARDWARE.read_bytes(), "grow.py": script.encode()}
    areas = []
    with OfficialInterpreter(with_firmware(sources), 56_000) as chip:
        chip.offer_memory(lambda: largest_bytes, areas.append)
        chip.run("grow")

    assert areas == [largest_bytes]
