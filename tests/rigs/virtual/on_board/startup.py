"""The boot sequence of a virtual board, which runs in its process before the REPL starts.

It loads the fake modules, mounts the flash image in place of the host's file system, and runs
/boot.py and /main.py, as an ESP32 does. The frozen modules are a ROMFS image outside the heap.

The fakes are put into sys.modules, which imports check first. The firmware therefore finds them
under their real names, and cannot reach any file on the host.
"""

# asyncio is imported before `time` is replaced by a fake, so that it keeps the host's clock.
import asyncio
import asyncio.event
import asyncio.funcs
import asyncio.lock
import asyncio.stream  # noqa: F401
import gc
import json
import sys

import micropython
import uctypes
import utime
import vfs

_CTRL_C = 3
_BLOCK = 4096
# When an app's `main` begins, the measured stack use is 5808 bytes here, and 3536 on an ESP32.
# Each further call takes the same 400 bytes on both.
_HOST_STACK = 5808 - 3536
_BALLAST_PIECE = 1024
# Interning this many names makes MicroPython allocate a string pool with room for over 4,000 more.
# That is enough for a node, which has about 1,900 names.
_NAMES = 5120
_BOOT = """\
# This file is executed on every boot (including wake-boot from deepsleep)
#import esp
#esp.osdebug(None)
#import webrepl
#webrepl.start()
"""
_HERE = __file__[: -len("/startup.py")]
# On a chip, MicroPython has these drivers built in.
_PARTS = ("neopixel", "dht", "onewire", "ds18x20", "_buses")


class ScaledGc:
    """A proxy for the `gc` module, whose mem_free() and mem_alloc() count in a chip's bytes."""

    def __init__(self, chip: object) -> None:
        self.mem_free = chip.heap_free
        self.mem_alloc = chip.heap_in_use

    def __getattr__(self, name: str) -> object:
        return getattr(gc, name)


class Interruptible:
    """A proxy for the `micropython` module that forwards kbd_intr() to the supervisor.

    Its stack_use() is that of an ESP32, except that an import takes far more here.
    """

    def __init__(self, chip: object) -> None:
        self._chip = chip

    def __getattr__(self, name: str) -> object:
        return getattr(micropython, name)

    def stack_use(self) -> int:
        return micropython.stack_use() - _HOST_STACK

    def kbd_intr(self, character: int) -> None:
        self._chip.tell({"interrupts": character == _CTRL_C})


class Esp32Sys:
    """A proxy for the `sys` module, whose platform is that of a chip."""

    def __init__(self) -> None:
        self.__all__ = [name for name in dir(sys) if name[0] != "_"]
        for name in self.__all__:
            setattr(self, name, getattr(sys, name))
        self.platform = "esp32"

    @property
    def path(self) -> list:
        return sys.path

    @path.setter
    def path(self, folders: list) -> None:
        sys.path = folders


def soft_reboot() -> None:
    """Restart the interpreter, as a chip does after a SystemExit that nothing has caught."""
    print("MPY: soft reboot")
    sys.modules["machine"]._chip.end("soft")


def install(settings: dict) -> object:
    """Initialize _chip and load the fakes. Return the fake `esp32` module."""
    sys.path[:0] = [_HERE + "/fakes", _HERE + "/../../../../tools/board_sim/fakes"]
    # For wifi_driver.py.
    sys.path.append(_HERE + "/../../../../tools/sim/medium")
    import _chip
    import nor

    _chip.settings = settings
    _chip.supervisor = open(settings["supervisor_fd"], "w")
    _chip.inputs.update((pin, 1) for pin in settings.get("held", ()))
    _chip.tell({"on_input": id(_chip.on_input)})
    _chip.flash = nor.NorFlash(
        settings["image"], settings.get("program_us", 0), settings.get("erase_us", 0)
    )
    _chip.partitions = [tuple(entry) for entry in settings["partitions"]]
    _chip.rtc = open(settings["rtc"], "r+b")
    if "rtc_us" in settings:
        _chip.rtc_time["offset_us"] = settings["rtc_us"] - _chip.ticks_us()
    _chip.router = open(settings["router"])
    mac = bytes(int(settings["mac"][i : i + 2], 16) for i in range(0, 12, 2))
    _chip.link = _chip.AirLink(settings["air_port"], mac)

    # These imports load the fakes into sys.modules, where the firmware will find them.
    import time

    time._configure(utime.ticks_ms())  # As on a chip, `time` and asyncio have the same ticks.
    import os  # noqa: F401

    import esp  # noqa: F401
    import esp32
    import espnow  # noqa: F401
    import machine  # noqa: F401
    import network

    for name in _PARTS:
        __import__(name)
    sys.modules["socket"] = __import__("lwip")
    # A soft reset leaves the interfaces up.
    wlan = settings.get("wlan")
    if wlan:
        network.restore(*wlan)

    sys.modules["micropython"] = Interruptible(_chip)
    sys.modules["sys"] = Esp32Sys()
    sys.modules["gc"] = ScaledGc(_chip)
    # These helper modules do not exist on a chip, so hide them from the firmware.
    for name in ("startup", "_chip", "nor", "ota", "airlink", "wifi_driver"):
        del sys.modules[name]
    # Ctrl-D and sys.exit() cause a soft reboot at a chip's prompt.
    sys.atexit(soft_reboot)

    reserve_names()
    gc.collect()
    # Allocate ballast until only a chip's heap is free. The pieces are small, so they fill the
    # gaps between the fakes' objects and leave the free memory contiguous. Each piece has some
    # overhead, so a round allocates only half of the excess, to avoid overshooting.
    while (count := (gc.mem_free() - _chip.host_heap_bytes()) // (2 * _BALLAST_PIECE)) > 0:
        for _ in range(count):
            # The nested tuples form a linked list, which keeps every piece alive.
            _chip.ballast = _chip.ballast, bytes(_BALLAST_PIECE)
    _chip.heap_of_fakes = gc.mem_alloc()
    return esp32


def reserve_names() -> None:
    """Make MicroPython allocate, in advance, a string pool for all of the firmware's identifiers.

    A chip keeps those identifiers in flash. Here they go into pools on the heap, each twice as
    large as the last. Without this step, one more identifier in a fake could cost the app 9 KB.
    """
    for number in range(_NAMES):
        if number % 500 == 0:
            # Collect garbage now and then, or the pools would be scattered over the heap.
            gc.collect()
        # Looking up an attribute interns its name.
        hasattr(gc, "_%d" % number)


def mount_frozen_modules(address: int = 0, size: int = 0) -> list:
    """Mount the ROMFS image at `address` in place of frozen modules, and return the sys.path.

    The mount point is `/.frozen`, because MicroPython uses `.frozen` for its own modules.
    """
    if not size:
        # This board has no ROMFS image.
        return ["", ".frozen", "/lib"]
    vfs.mount(vfs.VfsRom(uctypes.bytearray_at(address, size)), "/.frozen")
    return ["", "/.frozen", ".frozen", "/lib"]


def mount(esp32: object) -> bool:
    """Mount `vfs` at /, formatting it if blank, as _boot.py does. Return False if it is corrupt."""
    vfs.umount("/")
    block_device = esp32.Partition.find(esp32.Partition.TYPE_DATA, label="vfs")[0]
    try:
        vfs.mount(vfs.VfsLfs2(block_device), "/")
        return True
    except OSError:
        # There is no valid file system. The first block shows whether the flash is blank or
        # corrupt.
        pass

    first = bytearray(_BLOCK)
    block_device.readblocks(0, first)
    if first != b"\xff" * _BLOCK:
        return False

    print("Performing initial setup")
    vfs.VfsLfs2.mkfs(block_device)
    vfs.mount(vfs.VfsLfs2(block_device), "/")
    with open("boot.py", "w") as f:
        f.write(_BOOT)
    return True


def log_commands(log: object) -> None:
    """Write a line to `log` before each command is applied to the store.

    A line has the host's monotonic time in us, the log index, the position in the entry, and the
    command in hexadecimal.
    """
    from raftnow.firmware.store.kvstore import KeyValueStore
    from raftnow.raft.state.sessions import Sessions

    apply_entry = Sessions.apply
    apply_command = KeyValueStore.apply
    log_index = 0
    position = 0

    def on_entry(self: Sessions, index: int, *entry: object) -> object:
        nonlocal log_index, position
        log_index = index
        position = 0
        return apply_entry(self, index, *entry)

    def on_command(self: KeyValueStore, command: bytes) -> object:
        nonlocal position
        position += 1
        log.write("%d %d %d %s\n" % (utime.ticks_us(), log_index, position, bytes(command).hex()))
        return apply_command(self, command)

    setattr(Sessions, "apply", on_entry)  # noqa: B010
    setattr(KeyValueStore, "apply", on_command)  # noqa: B010


def run(name: str, namespace: dict) -> bool:
    """Run a file as a chip does. Return False if it fails. A missing file counts as success."""
    try:
        with open(name) as source:
            code = compile(source.read(), name, "exec")
    except OSError:
        return True
    except Exception as error:
        sys.print_exception(error)
        return False

    try:
        exec(code, namespace)
        return True
    except SystemExit:
        soft_reboot()
    except BaseException as error:
        sys.print_exception(error)
    return False


def main(namespace: dict) -> None:
    """Boot as a chip does: mount the file system, and run boot.py and main.py in `namespace`."""
    with open(sys.argv[1]) as file:
        settings = json.load(file)
    romfs_address_and_size = map(int, sys.argv[2:])
    applied_log = open(settings["applied_log"], "a") if "applied_log" in settings else None
    esp32 = install(settings)
    if not mount(esp32):
        while True:
            print("The filesystem appears to be corrupted.")
            utime.sleep(3)

    sys.path[:] = mount_frozen_modules(*romfs_address_and_size)
    if applied_log:
        log_commands(applied_log)
    if "age_ms" in settings:
        from raftnow.firmware.board.supervisor import clock

        clock._total_ms += settings["age_ms"]
    sys.argv[:] = []
    gc.collect()
    sys.modules["micropython"].kbd_intr(_CTRL_C)
    # main.py does not run after an exception in boot.py, nor if a host has switched on raw mode.
    if run("boot.py", namespace) and not settings.get("raw"):
        run("main.py", namespace)
    # The scripts may have disabled Ctrl-C, but it always works at the REPL.
    sys.modules["micropython"].kbd_intr(_CTRL_C)
