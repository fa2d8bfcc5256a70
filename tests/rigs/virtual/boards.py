"""Lifecycle management of virtual boards.

Each board is a MicroPython process. Inside the block, the calling thread is on the boards'
simulated time (tests/rigs/simulated_time/clock.py), so they run only while it waits:

    with VirtualBoards("build/virtual/demo") as boards:
        for n in range(1, 6):
            boards.add("node%d" % n, {"id": n}, files=start_files(), modules=modules())
        boards.start_all()
        boards.kill("node1")            # power cut
        boards.air.partition([["node2", "node3"], ["node4", "node5"]])
        boards.restart("node1")

A board's files are in DIRECTORY/NAME: flash.bin, rtc.bin, console.log, settings.json, and `port`,
its serial port. A board that resets itself is restarted. If this process exits for any reason, so
do all boards.
"""

import contextlib
import sys
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Self

from raftnow.client.config.node_settings import json_for_board
from tests.rigs.simulated_time import clock
from tests.rigs.unix_port.interpreter import library
from tests.rigs.virtual import image, process
from tests.rigs.virtual.air import VirtualAir
from tests.rigs.virtual.image import VirtualBoardError
from tests.rigs.virtual.process import VirtualBoard

# Ends every REPL response. Code under test should not print it.
PROMPT = process.PROMPT.decode()
WAIT_S = 30  # the timeout for console output
OPTIONS = {
    "program_us",
    "erase_us",
    "ticks_offset_ms",
    "wifi",
    "espnow_v2",
    "leak_after",
    "torn_every",
    "has_eui64",
    "is_c5",
    "applied_log",
    "age_ms",
    "dns_port",
    "bluetooth_memory",
}


class VirtualBoards:
    """The virtual boards in one directory. close(), or leaving the `with` block, kills them all."""

    def __init__(
        self, directory: str | Path, seed: int | None = None, real_time: bool = False
    ) -> None:
        """Start the radio medium.

        Args:
            directory: The folder for the boards' files.
            seed: The random seed of the radio medium.
            real_time: Run the boards in the background, at the pace of real time, for a peer that
                has a clock of its own, such as a broker.

        Raises:
            VirtualBoardError: MicroPython is missing, or the host does not run Linux.
        """
        if sys.platform != "linux":
            raise VirtualBoardError("virtual boards need Linux")
        self.directory = Path(directory).resolve()
        self.directory.mkdir(parents=True, exist_ok=True)
        try:
            library()  # Only checks that MicroPython is installed.
        except ImportError as error:
            raise VirtualBoardError(str(error)) from None

        self._boards = {}
        self._macs = {}
        self._router = self.directory / "router"
        self._router.write_text("")
        self._stack = contextlib.ExitStack()
        self._clock = self._stack.enter_context(
            clock.real_time() if real_time else clock.simulated_time()
        )
        self._lock = self._clock.lock
        self.air = VirtualAir(self._clock, self._macs, seed)
        self._stack.callback(self.air.close)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Terminate all processes. Images and logs are kept."""
        self._stack.close()

    def _remove(self, board: VirtualBoard) -> None:
        with self._lock:
            self._clock.remove(board)
            board.end()
            board.port.close()

    # --- boards and their flash ---

    def add(
        self,
        name: str,
        config: dict | None = None,
        mac: bytes | None = None,
        files: dict | None = None,
        layout: str = "raft",
        modules: dict[str, bytes] | None = None,
        **options: Any,
    ) -> VirtualBoard:
        """Add a board, creating its flash image if there is none.

        Args:
            name: The board's name, which is also that of its folder.
            config: Written to /raftnow-config.json.
            mac: 6 bytes. Defaults to 02:52:41:46:54:n for the n-th board.
            files: {path on the board: bytes, string or Path}. They replace existing files.
            layout: The partition table of a new image, a key of image.LAYOUTS.
            modules: The frozen modules; see `flash`.

        Keyword Args:
            program_us: The time to program a flash page. Default: 0.
            erase_us: The time to erase a flash sector. Default: 0.
            wifi: A router in range, as {"ssid", "key", "channel"}.
            dns_port: Confines the board's sockets (the fake lwip.py) to the loopback interface.
                Its DNS and mDNS queries go to this UDP port there.
            ticks_offset_ms: time.ticks_ms() at boot. Default: 0. With 2**30 - 5000, it wraps after
                5 s.
            espnow_v2: Whether its MicroPython accepts long frames.
            leak_after: The radio stops sending after this many broadcasts. Default: 0, never.
            torn_every: One frame in this many can be read while incomplete. Default: 700. 0: never.
            has_eui64: Whether the board is an ESP32-C5 or C6.
            is_c5: Whether it has the name and the few transmit buffers of an ESP32-C5.
            applied_log: A host file to which the board appends each command that it applies.
            age_ms: What the node's clock reads at each boot, as if it had been on for so long.
            bluetooth_memory: Whether its image can release Bluetooth's memory, as an ESP32's can.
        """
        unknown = set(options) - OPTIONS
        if unknown:
            raise TypeError(f"unknown board option: {min(unknown)}")
        if name in self._boards:
            raise VirtualBoardError(f"there is already a board {name}")
        if not mac:
            mac = b"\x02RAFT" + bytes([len(self._boards) + 1])
        if mac in self._macs.values():
            raise VirtualBoardError("two boards cannot have the same MAC")

        directory = self.directory / name
        # The folder is private, because it contains the cluster secret.
        directory.mkdir(mode=0o700, exist_ok=True)
        board = VirtualBoard(directory, mac, options, self._clock, self.air, self._router)
        contents = dict(files or {})
        if config is not None:
            contents["/raftnow-config.json"] = json_for_board(config)
        if not board.image.exists():
            image.create(board.image, contents, layout)
        elif contents:
            image.update(board.image, contents)

        with self._lock:
            self._boards[name] = board
            self._macs[name] = mac
            self._clock.add(board)
        self._stack.callback(self._remove, board)
        self.flash(name, modules)
        return board

    def flash(self, name: str, modules: dict[str, bytes] | None) -> None:
        """Replace a board's frozen modules, from its next boot on.

        `modules` is {"raftnow/raft/core.py": .mpy data}, as returned by tools.build.modules().
        """
        self._boards[name].modules = image.freeze(self.directory, modules) if modules else ""

    def image(self, name: str) -> Path:
        """Return the path of a board's flash image. Change it only while the board is off."""
        return self._boards[name].image

    def write_files(self, name: str, files: dict, remove: Iterable[str] = ()) -> None:
        """Write files to the flash of a board that is off."""
        image.update(self._image_while_off(name), files, remove)

    def read_file(self, name: str, path: str) -> bytes:
        """Read a file from the flash of a board that is off."""
        return image.read(self._image_while_off(name), path)

    def _image_while_off(self, name: str) -> Path:
        if self.state(name) == "on":
            raise VirtualBoardError(f"{name} is on: switch it off before you use its flash")
        return self.image(name)

    def mac(self, name: str) -> bytes:
        """Return a board's Wi-Fi MAC, 6 bytes."""
        return self._boards[name].mac

    # --- state ---

    @property
    def names(self) -> list[str]:
        return list(self._boards)

    def state(self, name: str) -> str:
        """Return "off", "on", or "dead" if the board's process exited by itself."""
        return self._boards[name].state

    def boots(self, name: str) -> int:
        """Return how often the board has booted, including its own resets."""
        return self._boards[name].boots

    def level(self, name: str, pin: int) -> int:
        """Return 1 if the board drives `pin` high, and otherwise 0."""
        return self._boards[name].pins.get(pin, 0)

    def pid(self, name: str) -> int | None:
        """Return the board's process id, or None if it is off."""
        process = self._boards[name].process
        return None if process is None else process.pid

    # --- serial port ---

    def log(self, name: str) -> Path:
        """Return the path of the board's console log."""
        return self._boards[name].log

    def port(self, name: str) -> str:
        """Return the path of the board's serial port, for mpremote and similar tools."""
        return self._boards[name].port.path

    def unplug(self, name: str) -> None:
        """Unplug and replug the USB cable. The board keeps running, and gets a new port."""
        with self._lock:
            board = self._boards[name]
            board.port.close()
            board.plug()

    def type(self, name: str, text: str) -> None:
        """Type `text` on the board's serial port.

        The REPL reads it once main.py has exited. Ctrl-C interrupts main.py.
        """
        with self._lock:
            board = self._boards[name]
            if board.process is None:
                raise VirtualBoardError(f"{name} is off")
            board.type(text.encode())

    def wait_for(self, name: str, text: str, timeout_s: float = WAIT_S, start: int = 0) -> str:
        """Wait until the board has printed `text`, and return its output from byte `start` on."""
        log = self.log(name)
        deadline_s = time.monotonic() + timeout_s
        while True:
            console = log.read_bytes()[start:].decode(errors="replace") if log.exists() else ""
            if text in console:
                return console
            if time.monotonic() > deadline_s:
                last_line = console.splitlines()[-1] if console else ""
                raise VirtualBoardError(
                    f"{name} did not print {text!r} in {timeout_s:g} s;"
                    f" its last line is {last_line!r}"
                )
            time.sleep(0.005)

    def ask(self, name: str, line: str, timeout_s: float = WAIT_S) -> str:
        """Evaluate `line` at the REPL, and return its output."""
        start = self.log(name).stat().st_size
        self.type(name, line + "\n")
        console = self.wait_for(name, PROMPT, timeout_s, start)
        _, _, after_echo = console.partition("\n")
        output, _, _ = after_echo.rpartition(PROMPT)
        return output

    # --- power, buttons and routers ---

    def start(self, name: str) -> None:
        """Switch a board on, if it is not on already."""
        with self._lock:
            if self.state(name) in ("off", "dead"):
                self._boards[name].start()

    def boot_to_repl(self, name: str, **options: Any) -> str:
        """Add a board with the `options` of `add`, and start it.

        Return what the board has printed up to the first REPL prompt.
        """
        self.add(name, **options)
        self.start(name)
        return self.wait_for(name, ">>> ")

    def start_all(self) -> None:
        for name in self.names:
            self.start(name)

    def isolate(self, name: str) -> None:
        """Take the board `name` out of radio range of all other boards."""
        self.air.partition([[other for other in self.names if other != name]])

    def kill(self, name: str) -> None:
        """Cut the power. Everything outside flash is lost, including RTC memory."""
        with self._lock:
            self._boards[name].end()

    def restart(self, name: str) -> None:
        """Cut the power and switch on again."""
        with self._lock:
            self.kill(name)
            self.start(name)

    def hold(self, name: str, *pins: int) -> None:
        """Hold down the buttons at `pins`, and no others, from the next boot on."""
        self._boards[name].options["held"] = pins

    def press(self, name: str, pin: int) -> None:
        """Press the button at `pin` of a running board. It is released a moment later."""
        with self._lock:
            self._boards[name].press(pin)

    def set_input(self, name: str, pin: int, value: float) -> None:
        """Set the analog input at `pin`, from 0 to 1. For a button, 1 holds it down."""
        with self._lock:
            self._boards[name].set_input(pin, value)

    def move_router(self, channel: int) -> None:
        """Move all routers to another channel.

        Connected boards lose the connection, and scan for the router if they are set to reconnect.
        """
        # Boards may read the file at any moment, so it must never be truncated.
        with self._router.open("r+") as file:
            file.write(f"{channel:02d}")
