"""The operator's host. It runs the real commands, in simulated time.

By radio, the commands reach the real collector code over an in-memory cable. By USB, they read and
write the files of a simulated board, and their MicroPython snippets run with a fake `os` and
`esp32`.
"""

import builtins
import contextlib
import io
import json
import re
import socket
import sys
from collections.abc import Callable, Iterator
from random import Random
from types import SimpleNamespace
from typing import Any, Self, cast
from unittest.mock import patch

import typer

from raftnow.collector.bridge import Collector
from raftnow.collector.finder import ChannelFinder
from raftnow.firmware.config import Config
from raftnow.host_ui.client.config import cluster_config
from raftnow.host_ui.client.config.cluster_config import ClusterConfig
from raftnow.host_ui.client.connection import link
from raftnow.host_ui.client.errors import UserError
from raftnow.host_ui.client.operations import admin
from raftnow.host_ui.client.protocol.requests import DONE, Command
from raftnow.host_ui.client.usb.ports import Port
from raftnow.raft.wire.message import COMMITTED, FIRST_CLIENT_ID
from raftnow.tools.board_sim.app_node import BOOT_MS
from raftnow.tools.boards import BoardError, adoption, flash, provision, serial, wiping
from raftnow.tools.boards.serial import SerialBoard
from raftnow.tools.boards.writer import ImageWriter
from raftnow.tools.sim.collector_radio import CollectorRadio
from tests.rigs.fuzz.deployment.deployment import Board, Deployment
from tests.rigs.network.pipe import pipe

_POLL_MS = 10  # the time between two steps of the collector
# When the run begins, the host has been up for this long.
_UPTIME_MS = 1_000_000
_USB_MS = 300  # A USB command stops a board for this long.
_IS_FOLDER = 0x4000
_CHANGE = link.Link.change


class Usb:
    """The stand-in for a SerialBoard that is connected to `board`.

    It calls `check_cable()` before it runs code, and before and after it writes a config.
    """

    def __init__(
        self, deployment: Deployment, board: Board, check_cable: Callable[[], None]
    ) -> None:
        self._check_cable = check_cable
        self.port = board.mac
        self._deployment = deployment
        self._board = board
        self._is_stopped = False

    def __enter__(self) -> Self:
        self._is_stopped = True
        if self._board.node:
            self._board.node.stop()
        return self

    def __exit__(self, *_: object) -> None:
        if self._is_stopped:
            self.restart()

    def close(self) -> None:
        """Do nothing: there is no port."""

    def identify(self) -> provision.BoardIdentity:
        return provision.BoardIdentity(
            chip=self.port,
            machine="simulated",
            is_ours=True,
            has_joined=self._board.identity.joined,
        )

    def files(self) -> list[str]:
        return ["/" + name for name in self._board.files.contents]

    def holds(self, path: str, data: bytes) -> bool:
        return self.read(path) == data

    def read(self, path: str) -> bytes:
        return self._board.files.open(path[1:], "rb").read()

    def write(self, path: str, data: bytes) -> None:
        if path == provision.CONFIG:
            self._check_cable()
        self._board.files.put(path[1:], data)
        if path == provision.CONFIG:
            self._check_cable()

    def run(self, code: str) -> str:
        """Run a MicroPython snippet with fakes of its modules, and return its output."""
        self._check_cable()

        def listdir(folder: str) -> list[str]:
            prefix = folder.rstrip("/") + "/"
            inside = [path.removeprefix(prefix) for path in self.files() if path.startswith(prefix)]
            return sorted({path.partition("/")[0] for path in inside})

        def remove(path: str) -> None:
            if path in self.files():
                self._board.files.remove(path[1:])

        def find_journal(*_: object, **__: object) -> tuple[()]:
            """Stand in for `Partition.find`. A command calls it only to erase the journal."""
            self._deployment.erase_journal(self._board)
            return ()

        def erase_key(name: str) -> None:
            self._board.identity.numbers.set(name, 0)
            if name == "joined":
                self._board.identity.joined = False

        integers = SimpleNamespace(erase_key=erase_key, commit=lambda: None)
        modules = {
            "os": SimpleNamespace(
                listdir=listdir,
                stat=lambda path: [_IS_FOLDER if listdir(path) else 0],
                remove=remove,
            ),
            "esp32": SimpleNamespace(
                NVS=lambda _: integers, Partition=SimpleNamespace(find=find_journal, TYPE_DATA=1)
            ),
            # The restart that ends each session is a power cut, which clears the RTC memory.
            "machine": SimpleNamespace(RTC=lambda: SimpleNamespace(memory=lambda data: None)),
        }
        names = vars(builtins) | {"__import__": lambda name, *_: modules[name]}
        with contextlib.redirect_stdout(io.StringIO()) as output:
            exec(code, {"__builtins__": names})
        return output.getvalue()

    def restart(self) -> None:
        """Reset the board. If its config file makes it a node, that node boots with the file."""
        self._is_stopped = False
        world = self._deployment.world
        world.run(_USB_MS)
        settings = provision.config_of(cast(SerialBoard, self))
        if settings.get("role") == flash.NODE:
            node = self._board.node or self._deployment.new_node(settings)
            node.install(self._board, settings)
            node.is_halted = False
            # Simulate the reset as a power cut that lasts as long as a boot.
            node.kill(lasts_s=BOOT_MS / 1000)

    def wait_for(self, text: str, timeout_s: float) -> str:
        """Give the board time to boot, and pretend that it has printed `text`."""
        self._deployment.world.run(BOOT_MS)
        return text


class Host:
    """The host of `deployment`. It is also its USB commands' Reporter, and declines questions.

    Attributes:
        agreed: Patterns for the questions that it accepts instead.
        printed: The output of the last command.
        cable_lasts: A cable is pulled at this check: 1 is the next one. Usb, `erase` and each write
            to the store make such checks. With 0, no cable is pulled.
    """

    def __init__(self, deployment: Deployment) -> None:
        self._deployment = deployment
        self._world = deployment.world
        self.agreed: list[str] = []
        self.printed = ""
        self.cable_lasts = 0
        self._radio = CollectorRadio(deployment.world)
        self._random = Random(f"{deployment.world.seed}/host")
        self._collector: Collector
        config = json.dumps(deployment.first_file.collector_config()).encode()
        self.usb(deployment.collector.mac).write(provision.CONFIG, config)

    def usb(self, mac: str) -> Any:
        """Return a fake SerialBoard for the board with the address `mac`."""
        return Usb(self._deployment, self._board_at(mac), self._check_cable)

    def _board_at(self, mac: str) -> Board:
        return next(board for board in self._deployment.boards_ever if board.mac == mac)

    def erase(self, board: Board) -> None:
        """Erase `board` as its bootloader does. The firmware, which is not simulated, stays."""
        self._check_cable()
        if board.node:
            board.node.stop()
        board.erase()
        self._check_cable()

    def _check_cable(self) -> None:
        if self.cable_lasts:
            self.cable_lasts -= 1
            if not self.cable_lasts:
                raise BoardError("the cable is pulled")

    def unix_s(self) -> float:
        return (self._world.now_us + self._world.unix_offset_us) / 1e6

    @contextlib.contextmanager
    def in_simulation(self) -> Iterator[None]:
        """Let the commands use the world's time, radio and boards."""
        with contextlib.ExitStack() as stack:
            for owner, names in self._replacements():
                stack.enter_context(patch.multiple(owner, **names))
            yield

    def run(self, command: Callable[[], object]) -> str:
        """Run `command()` in the simulation. Return its error message, or "" if it succeeds."""
        with self.in_simulation(), contextlib.ExitStack() as stack:
            output = stack.enter_context(contextlib.redirect_stdout(io.StringIO()))
            errors = stack.enter_context(contextlib.redirect_stderr(io.StringIO()))
            stack.callback(lambda: setattr(self, "printed", output.getvalue() + errors.getvalue()))
            try:
                command()
            except UserError as error:
                return str(error)
            except SystemExit:  # The command has printed its error message itself.
                return errors.getvalue().splitlines()[-1].removeprefix("raftnow: ")
            except typer.Exit as ending:
                last_line = output.getvalue().strip().rpartition("\n")[2]
                return last_line or "it has failed" if ending.exit_code == 1 else ""
        return ""

    def _replacements(self) -> list[tuple[object, dict[str, Any]]]:
        """Return a list of (module or class, {attribute: its simulated replacement})."""
        world = self._world
        random_bytes = self._random.randbytes
        time = SimpleNamespace(monotonic=lambda: world.now_us / 1e6, time=self.unix_s)

        def change(
            host_link: link.Link, node: int | None, data: bytes, timeout_s: float
        ) -> Command:
            """Call the real `Link.change`, and record the write in the world's history."""
            self._check_cable()
            proposal = world.history.begin_proposal(FIRST_CLIENT_ID, data)
            command = _CHANGE(host_link, node, data, timeout_s)
            if command.state == DONE:
                world.history.end_proposal(
                    proposal, COMMITTED, command.log_index, command.log_term, command.output
                )
            return command

        def connect(port: Port, *_: object) -> SerialBoard:
            return self.usb(port.name)

        def bootloader(*_: object) -> contextlib.AbstractContextManager:
            return contextlib.nullcontext(SimpleNamespace(kind=None, psram=str))

        def write_image(_: ImageWriter, port: Port, *arguments: object) -> None:
            *_others, must_erase = arguments
            if must_erase:
                self.erase(self._board_at(port.name))

        return [
            (link, {"time": time, "clock_ms": lambda: _UPTIME_MS + world.now_us // 1000}),
            (link, {"os": SimpleNamespace(urandom=random_bytes)}),
            (link, {"select": SimpleNamespace(select=self._wait)}),
            (link.Link, {"_open_socket": lambda to: self._connect(to.config), "change": change}),
            (admin, {"time": time}),
            (cluster_config, {"secrets": SimpleNamespace(token_bytes=random_bytes)}),
            (flash, {"secrets": SimpleNamespace(token_hex=lambda size: random_bytes(size).hex())}),
            (flash, {"SerialBoard": connect, "connect": connect, "Chip": bootloader}),
            (ImageWriter, {"write": write_image}),
            (wiping, {"SerialBoard": connect}),
            (flash, {"parallel_map": lambda function, items: [*map(function, items)]}),
            (adoption, {"SerialBoard": connect}),
            (serial, {"SerialBoard": connect}),
            (provision, {"identify": Usb.identify}),
        ]

    def _connect(self, cluster: ClusterConfig) -> socket.socket:
        """Switch on a collector for a link to `cluster`, and return the host's end of the cable."""
        # Discard the frames that arrived while the collector was off.
        while self._radio.receive():
            pass
        udp, host_end = pipe()
        self._collector = self._new_collector(udp, cluster)
        return cast(socket.socket, host_end)

    def _new_collector(self, udp: object, cluster: ClusterConfig) -> Collector:
        """Return the deployment's collector, which has its own config."""
        radio = self._radio
        random_bytes = self._random.randbytes
        config = Config(provision.config_of(self.usb(self._deployment.collector.mac))).collector

        def skip_tuning(channel: int) -> None:
            """Do nothing, because the simulated radio is always on the cluster's channel."""

        finder = ChannelFinder(
            config.cluster,
            config.discovery_key,
            radio,
            random_bytes,
            int(self._world.now_ms),
            skip_tuning,
            skip_tuning,
        )
        return Collector(radio, udp, config.discovery_key, config.cluster, random_bytes, finder)

    def _wait(self, readers: list, writers: list, errors: list, timeout_s: float) -> None:
        """Replace `select.select`: run the world and the collector for the whole timeout."""
        polls = round(1000 * timeout_s / _POLL_MS)
        # Poll at least once, so that time passes even with a timeout of 0.
        for _ in range(max(1, polls)):
            self._collector.step(int(self._world.now_ms))
            self._world.run(_POLL_MS)
        self._collector.step(int(self._world.now_ms))

    # tools.boards.Reporter

    def info(self, port: str, text: str) -> None:
        print(text, file=sys.stderr)

    def progress(self, port: str, done: int, of: int) -> None:
        pass

    def confirm(self, question: str) -> None:
        """Answer yes if `question` matches a pattern in `agreed`. Otherwise raise BoardError."""
        if not any(re.search(pattern, question) for pattern in self.agreed):
            raise BoardError(question + " No, so nothing was changed")
