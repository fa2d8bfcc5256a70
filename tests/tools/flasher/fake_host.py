"""Blank boards on USB, and a person who presses the buttons that `raftnow flash` asks for.

When a board starts, UsbHost inspects its flash, and boots the virtual board with the partition
table and the frozen modules that it finds there. The images are short ones (small_freeze.py).
"""

import contextlib
import functools
import os
import re
from collections.abc import Sequence
from random import Random

import pytest
from esptool.targets import ESP32C3ROM

from raftnow.client.errors import UserError
from raftnow.tools import build
from raftnow.tools.flasher.hardware.bootloader import SerialBootloader
from raftnow.tools.flasher.hardware.serial import SerialBoard
from raftnow.tools.flasher.hardware.usb import SerialUsb
from raftnow.tools.flasher.reporter import ConsoleReporter
from raftnow.tools.image import images, partitions
from tests.rigs.portable.nor import NorFlash
from tests.rigs.portable.ota import Ota
from tests.rigs.simulated_time import clock
from tests.rigs.virtual.boards import VirtualBoards
from tests.rigs.virtual.image import create_blank
from tests.support.cli import run_cli
from tests.tools.flasher import small_freeze
from tests.tools.flasher.usb_boards import Printer, UsbBoard
from tests.tools.flasher.usb_bus import Bus, HostKilled

KILLED = -9
_TABLE_MAGIC = b"\xaaP"  # the first bytes of a partition table
_NO_IMAGE = b"invalid header: 0xffffffff\r\n"
_HAS_DATA = b"data"  # This mark in the bootloader's flash stands for the board's data.
_MARK = slice(0x9000, 0x9000 + len(_HAS_DATA))  # in the NVS partition, which every erasure includes
_SLOTS = partitions.APPLICATION, partitions.OTADATA, partitions.SECOND_SLOT
_real_official = images._load_official


@functools.cache
def firmware(version: int) -> dict[str, bytes]:
    """Return the firmware's modules, plus one module that differs for each `version`."""
    path = "raftnow/firmware/edition.py"
    return build.modules() | {path: build.compiled(path, b"VERSION = %d" % version)}


@functools.cache
def small_image(kind: images.Kind) -> bytes:
    """Return an unbootable image whose short application is quick to write."""
    official = _real_official(kind)
    version_and_machine = (
        re.search(rb"v1.27.0 on [-0-9]+", official)[0] + b"\0Generic ESP32 module with ESP32"
    )
    before_application = official[: partitions.APPLICATION.address - kind.offset]
    return before_application + small_freeze.application(version_and_machine, kind.number)


class UsbHost(contextlib.ExitStack):
    """A host whose USB bus has the virtual `boards` that are added here.

    Attributes:
        usb: {name: its UsbBoard}.
        requests: What the person was asked to do.
        failure: If not None, a board with our firmware prints this instead of starting.
    """

    def __init__(self, boards: VirtualBoards) -> None:
        super().__init__()
        self.boards = boards
        self.random = Random(os.urandom(8))
        self.usb: dict[str, UsbBoard] = {}
        self.requests: list[str] = []
        self._command_output: list[str] = []
        # The running command has said that it will open these unknown ports.
        self._announced: set[str] = set()
        self._opened_unannounced: set[str] = set()
        self.failure: bytes | None = None
        self._in_bootloader: set[str] = set()  # These boards have not started since they were.
        # The firmware versions that commands have used. The last one is the current version.
        self._versions = [1]
        self._steps_left = 0
        time = self.enter_context(clock.simulated_time())
        self.bus = Bus(time, self.random)
        time.add(self.bus)
        self.callback(time.remove, self.bus)
        self._install(self.enter_context(pytest.MonkeyPatch.context()))

    def _install(self, patch: pytest.MonkeyPatch) -> None:
        """Connect the tools to the simulated bus, and replace their slow parts with small fakes."""

        def call_before(owner, name, call):
            """Patch the method `name` of `owner`, so that `call` runs first with its arguments."""
            method = getattr(owner, name)

            def call_both(*values):
                call(*values)
                return method(*values)

            patch.setattr(owner, name, call_both)

        self.bus.install(patch)
        patch.setattr(images, "_load_official", small_image)
        patch.setattr("raftnow.tools.image.firmware.freeze", small_freeze.freeze)
        patch.setattr(SerialUsb, "map", staticmethod(parallel_map))
        patch.setattr("raftnow.client.connection.transport.NEAR", ("127.0.0.1",))
        patch.setattr("raftnow.client.connection.transport._subnet_broadcasts", list)
        patch.setattr(SerialUsb, "firmware", lambda _: firmware(self._versions[-1]))
        # The mock is of revision 0.0, and MicroPython needs a C3 of at least revision 0.3.
        patch.setattr(ESP32C3ROM, "get_minor_chip_version", lambda _: 4)
        # All mock bootloaders have the same MAC address, so report the virtual board's address
        # instead.
        patch.setattr(
            SerialBootloader, "mac", lambda chip: chip._esp._port.device.board.virtual.mac.hex()
        )

        call_before(
            ConsoleReporter, "info", lambda _, port, text: self._react_to_output(port, text)
        )
        # Each call of these methods counts as one step. `run(kill_at=...)` kills the command at a
        # given step.
        for owner, name in (
            (SerialBootloader, "_write"),
            (SerialBoard, "run"),
            (SerialBoard, "_verify_digest"),
        ):
            call_before(owner, name, lambda *_: self._count_step())

    def add(self, kind=UsbBoard, holds_boot=False, used=b"", megabytes=4, **options) -> UsbBoard:
        """Plug in a board called board1, board2 and so on.

        Args:
            kind: A class of usb_boards.
            holds_boot: Whether the person holds BOOT meanwhile.
            used: The first bytes of the firmware that the board has already, or b"" if it is blank.
            megabytes: The size of its flash.
            **options: Passed to VirtualBoards.add. If any option is given, the firmware in `used`
                behaves as MicroPython. Otherwise that firmware prints nothing.
        """
        name = f"board{len(self.usb) + 1}"
        virtual = self.boards.add(name, **options)
        had_firmware = bool(used)
        had_micropython = bool(options)
        load = functools.partial(self._load, name, had_firmware, had_micropython)
        board = kind(self.bus, virtual, load)
        board.flash.data[:] = b"\xff" * (megabytes << 20)
        board.before_bootloader = functools.partial(self._copy_from_virtual, name, board)
        virtual.load_application = functools.partial(self._load_application, name, board)
        self.usb[name] = board

        if used:
            offset = _kind_of(board).offset
            board.flash.data[offset : offset + len(used)] = used
        board.plug_in(holds_boot)
        self.callback(board.unplug)
        return board

    def add_printer(self) -> Printer:
        """Plug in a Printer. `run` fails if a command opens its port without saying so first."""

        def note_if_unannounced(port: str) -> None:
            if port not in self._announced:
                self._opened_unannounced.add(port)

        return Printer(self.bus, note_if_unannounced)

    def port(self, name: str) -> str:
        return self.usb[name].device.info.device

    def run(self, *words, names: Sequence[str] = (), code=0, kill_at=0, version=1) -> str:
        """Run `raftnow WORDS`, and return its output.

        Args:
            names: The boards to pass with --port.
            code: The exit code that the command must have, or None for any.
            kill_at: Kill the command before this step, unless it is 0.
            version: The version of the firmware that the command writes.
        """
        self._versions.append(version)
        self._steps_left = kill_at
        self._command_output = []
        self._announced.clear()

        try:
            done = run_cli(*words, *[f"--port={self.port(name)}" for name in names])
        except HostKilled:
            assert code == KILLED
            # Close the ports, as the operating system does for a killed process.
            for port in list(self.bus.open_ports):
                port.close()
            return "\n".join(self._command_output)
        finally:
            # Disarm the kill.
            self.bus.on_use = lambda board: None
            self._steps_left = 0

        # Any other exception is a bug in the command, so the test shows its traceback.
        if not isinstance(done.exception, UserError | SystemExit | None):
            raise done.exception
        assert not self._opened_unannounced
        output = done.output + str(done.exception or "")
        assert code in (None, done.exit_code), output
        return output

    def _count_step(self) -> None:
        """Count a step of the command. From step `kill_at` on, using a port kills the command."""

        def die(board):
            raise HostKilled

        # Without `kill_at`, the count starts at 0 and goes negative, so the command is not killed.
        self._steps_left -= 1
        if self._steps_left == 0:
            self.bus.on_use = die

    def _react_to_output(self, port: str, text: str) -> None:
        """Record a line of the command's output, and press the buttons that it asks for."""
        self._command_output.append(text)
        if "unknown device" in text:
            self._announced.add(port)
        asks_for_reset = "RESET" in text and "within" in text
        if asks_for_reset:
            self.requests.append(text)
            for device in self.bus.devices:
                if device.info.device == port and isinstance(device.board, UsbBoard):
                    holds_boot = "BOOT" in text
                    press = functools.partial(device.board.press_reset, holds_boot)
                    reaction_s = self.random.uniform(1, 10)
                    self.bus.after(reaction_s, press)

    def _copy_from_virtual(self, name: str, board: UsbBoard) -> None:
        """Let the bootloader of `board` find the journal and the slots of the virtual board."""
        if board.flash.data[_MARK] == _HAS_DATA:
            has_slots = board.virtual.slot is not None and name not in self._in_bootloader
            data = self.boards.image(name).read_bytes()
            for partition in partitions.JOURNAL, *(_SLOTS if has_slots else ()):
                place = slice(partition.address, partition.end)
                board.flash.data[place] = data[place]
        self._in_bootloader.add(name)

    def _load(self, name: str, had_firmware: bool, had_micropython: bool, board: UsbBoard):
        """Make the virtual board `name` run the firmware that was flashed to `board`.

        `had_firmware` says whether the board came with firmware, and `had_micropython` whether
        that firmware is MicroPython.

        Returns:
            None if MicroPython starts, or else what the chip prints at each attempt to boot.
        """
        flash = board.flash.data
        table = bytes(flash[partitions.TABLE_ADDRESS :][: partitions.TABLE_BYTES])
        is_table_erased = table.startswith(b"\xff\xff")
        if is_table_erased and had_firmware:
            # The board has not been flashed yet, so its earlier firmware starts. That is either
            # MicroPython, or some other firmware that prints nothing.
            return None if had_micropython else b""
        if not table.startswith(_TABLE_MAGIC):
            return _NO_IMAGE

        if table == partitions.pack(partitions.TWO_SLOTS):
            return self._load_slots(name, board)

        start, official = images.get(_kind_of(board)).application
        application = bytes(flash[start : start + len(official)])
        modules = self._modules_in(application, official)
        if modules is None:
            # The application is only partly written.
            return _NO_IMAGE

        # The virtual board keeps its data in a flash image of its own, until the mark is erased.
        if flash[_MARK] != _HAS_DATA:
            flash[_MARK] = _HAS_DATA
            create_blank(self.boards.image(name), partitions.unpack(table))
        with self.boards.image(name).open("r+b") as file:
            file.seek(start)
            file.write(application)
        self.boards.flash(name, modules)
        # Inject the failure only into raftnow's firmware. The official image has no `modules`.
        return self.failure if modules else None

    def _load_slots(self, name: str, board: UsbBoard) -> bytes | None:
        """Like `_load`, for a board with two slots. The virtual board chooses between them."""
        flash, path = board.flash.data, self.boards.image(name)
        if flash[_MARK] != _HAS_DATA:
            flash[_MARK] = _HAS_DATA
            create_blank(path, partitions.TWO_SLOTS)
        with contextlib.closing(NorFlash(str(path))) as virtual_flash:
            if name in self._in_bootloader:
                self._in_bootloader.remove(name)
                for partition in _SLOTS:
                    virtual_flash.replace(
                        partition.address, flash[partition.address : partition.end]
                    )
            slots = Ota(virtual_flash, partitions.TWO_SLOTS)
            return None if slots.image_size(0) or slots.image_size(1) else _NO_IMAGE

    def _load_application(self, name: str, board: UsbBoard, application: bytes) -> None:
        _, official = images.get(_kind_of(board)).application
        self.boards.flash(name, self._modules_in(application, official))

    def _modules_in(self, application: bytes, official: bytes) -> dict[str, bytes] | None:
        """Return the modules that raftnow has frozen into `application`.

        The result is {} for the `official` application, and None for one that is partly written.
        """
        app = small_freeze.frozen_app(application)
        # The application holds only a digest of our modules, so try each version used so far.
        for modules in map(firmware, set(self._versions)):
            if application == small_freeze.freeze(official, modules | app):
                return modules | app
        return {} if application == official else None


def _kind_of(board: UsbBoard) -> images.Kind:
    by_chip = {kind.name.replace("-", "").lower(): kind for kind in images.KINDS.values()}
    return by_chip[board.chip]


def parallel_map(function, items):
    """Like SerialUsb.map, with threads that take part in simulated time."""
    results = {}
    errors = []

    def run(position, item):
        try:
            results[position] = function(item)
        except BaseException as error:
            errors.append(error)

    threads = [clock.Thread(target=run, args=numbered) for numbered in enumerate(items)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    if errors:
        raise errors[0]
    return [results[position] for position in range(len(threads))]
