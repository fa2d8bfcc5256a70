"""The operator's host. It runs the real commands, in simulated time.

By radio, the commands reach the real collector code over an in-memory cable. By USB, they reach the
simulated boards of usb.py.
"""

import contextlib
import io
import json
import re
import socket
import sys
from collections.abc import Callable, Iterator
from random import Random
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import patch

import typer

from raftnow.client.config import cluster_config
from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.connection import link, transport
from raftnow.client.errors import UserError
from raftnow.client.operations import admin
from raftnow.client.protocol.requests import DONE, Command
from raftnow.client.usb.port_record import Port
from raftnow.collector.bridge import Collector
from raftnow.collector.finder import ChannelFinder
from raftnow.firmware.config import Config
from raftnow.raft.wire.message import COMMITTED, FIRST_CLIENT_ID
from raftnow.tools.admin import backup, backup_record
from raftnow.tools.flasher import BoardError, installation
from raftnow.tools.flasher.hardware import provision
from raftnow.tools.sim.collector_radio import CollectorRadio
from tests.rigs.fuzz.deployment.deployment import Deployment
from tests.rigs.fuzz.deployment.usb import SimulatedUsb
from tests.rigs.network.pipe import pipe

_POLL_MS = 10  # the time between two steps of the collector
# When the run begins, the host has been up for this long.
_UPTIME_MS = 1_000_000
_CHANGE = link.Link.propose


class _Terminal:
    """The standard input of a command. `answer` gets its output since its last question."""

    def __init__(self, output: io.StringIO, answer: Callable[[str], bool]) -> None:
        self._output = output
        self._answer = answer
        self._read_chars = 0

    def isatty(self) -> bool:
        return True

    def readline(self) -> str:
        text = self._output.getvalue()[self._read_chars :]
        self._output.write("\n")
        self._read_chars += len(text)
        return "y\n" if self._answer(text.strip().removesuffix("[y/N]:").strip()) else "n\n"


class Host:
    """The host of `deployment`.

    Attributes:
        usb: Its boards. Each write to the store checks their cable too.
        answer: Is called with a question and the lines before it, and returns the operator's
            answer. By default, that is no, unless a pattern in `agreed` matches.
        printed: The output of the last command.
    """

    def __init__(self, deployment: Deployment) -> None:
        self._deployment = deployment
        self._world = deployment.world
        self.usb = self._new_usb()
        self.agreed: list[str] = []
        self.answer: Callable[[str], bool] = self._is_agreed
        self.printed = ""
        self._radio = self._new_radio()
        self._random = Random(f"{deployment.world.seed}/host")
        self._collector: Collector
        config = json.dumps(deployment.first_file.collector_config()).encode()
        self.usb.repl(Port(deployment.collector.mac)).write(installation.CONFIG, config)

    def _new_usb(self) -> SimulatedUsb:
        return SimulatedUsb(self._deployment)

    def _new_radio(self) -> CollectorRadio:
        return CollectorRadio(self._world)

    def config_of(self, mac: str) -> dict:
        """Return the config of the board with the address `mac`, without stopping it."""
        return provision.config_of(self.usb.repl(Port(mac)))

    def unix_s(self) -> float:
        return (self._world.now_us + self._world.unix_offset_us) / 1e6

    @contextlib.contextmanager
    def in_simulation(self) -> Iterator[None]:
        """Let the commands use the world's time and radio."""
        with contextlib.ExitStack() as stack:
            for owner, names in self._replacements():
                stack.enter_context(patch.multiple(owner, **names))
            yield

    def run(self, command: Callable[[], object]) -> str:
        """Run `command()` in the simulation. Return its error message, or "" if it succeeds."""
        with self.in_simulation(), contextlib.ExitStack() as stack:
            output = stack.enter_context(contextlib.redirect_stdout(io.StringIO()))
            errors = stack.enter_context(contextlib.redirect_stderr(io.StringIO()))
            stack.enter_context(patch.object(sys, "stdin", _Terminal(errors, self.answer)))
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

        async def propose(
            host_link: link.Link, node: int | None, data: bytes, timeout_s: float
        ) -> Command:
            """Call the real `Link.propose`, and record the write in the world's history."""
            self.usb.check_cable()
            proposal = world.history.begin_proposal(FIRST_CLIENT_ID, data)
            command = await _CHANGE(host_link, node, data, timeout_s)
            if command.state == DONE:
                world.history.end_proposal(
                    proposal, COMMITTED, command.log_index, command.log_term, command.output
                )
            return command

        return [
            (link, {"time": time, "clock_ms": lambda: _UPTIME_MS + world.now_us // 1000}),
            (link, {"os": SimpleNamespace(urandom=random_bytes)}),
            (transport, {"select": SimpleNamespace(select=self._wait)}),
            (transport.Transport, {"_open_socket": lambda to: self._connect(to.config)}),
            (link.Link, {"propose": propose}),
            (admin, {"time": time}),
            (backup_record, {"time": time}),
            (backup, {"time": time, "os": SimpleNamespace(urandom=random_bytes)}),
            (cluster_config, {"secrets": SimpleNamespace(token_bytes=random_bytes)}),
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
        config = Config(self.config_of(self._deployment.collector.mac)).collector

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

    def _is_agreed(self, question: str) -> bool:
        return any(re.search(pattern, question) for pattern in self.agreed)

    def confirm(self, question: str) -> None:
        """Raise BoardError unless the `answer` to `question` is yes."""
        if not self.answer(question):
            raise BoardError(question + " No, so nothing was changed")
