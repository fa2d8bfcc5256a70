"""A simulated deployment in which a test runs the real commands, by radio and by USB."""

import shlex
from collections.abc import Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from random import Random
from types import SimpleNamespace
from unittest.mock import patch

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.usb.port_record import Port
from raftnow.tools.flasher import reporter
from raftnow.tools.flasher.hardware import ports
from tests.rigs.fuzz.deployment.deployment import Board, Deployment, DeploymentNode
from tests.rigs.fuzz.deployment.host import Host
from tests.support.cli import output_of

NAMES = "hall", "attic", "cellar", "shed"
_SAVED = "meter.csv"


def terminal() -> AbstractContextManager:
    """Make the commands ask their questions, as they do in a terminal."""
    return patch.object(
        reporter, "sys", SimpleNamespace(stdin=SimpleNamespace(isatty=lambda: True))
    )


class CliDeployment(Deployment):
    """Three voters and a spare, which have the NAMES. An app has saved a file on each.

    The deployment also has the `features`, and its nodes run `app`, which is source code.
    """

    def __init__(self, folder: Path, features: Sequence[str] = (), app: bytes = b"") -> None:
        super().__init__(1, 3, ["spare", *features], is_checked=False)
        self.world.own_app = {"app": app} if app else {}
        self.file = folder / "cluster.toml"
        self.first_file.save(self.file)
        self.host = Host(self)
        for board in self.boards:
            # This file stands for data that the app has saved.
            board.files.put(_SAVED, b"1")
        self.world.run(3000)

    def _set_up_router(self, random: Random) -> None:
        """Put a flawless router on the cluster's channel."""
        self.wifi.broker.channel = self.first_file.channel

    def _new_file(self, voters: int) -> ClusterConfig:
        """Return the cluster file, with NAMES as the names of its nodes."""
        file = super()._new_file(voters)
        node_entries = file.boards[1:]  # the first board is the collector
        for entry, name in zip(node_entries, NAMES, strict=True):
            entry.name = name
        return file

    @property
    def cluster(self) -> ClusterConfig:
        return ClusterConfig.load(self.file)

    def lose(self, *node_ids: int) -> None:
        """Switch these nodes off for good, as if their boards had died or been stolen."""
        for node_id in node_ids:
            self.world.nodes[node_id].stop()
            self.boards.remove(self.world.nodes[node_id].board)
        self.world.run(2000)

    def bring_back(self, node: DeploymentNode) -> None:
        """Switch on a node that was lost."""
        self.boards.append(node.board)
        node.is_halted = False
        node.start()

    def buy(self) -> Board:
        """Add a new board to the deployment, and return it."""
        self.boards.append(self.new_board())
        return self.boards[-1]

    def run(self, words: str, answers: str = "", usb: Sequence[Board] = (), code: int = 0) -> str:
        """Run `raftnow WORDS`, which must exit with `code`, and return its output.

        Args:
            answers: A "y" or an "n" for each question.
            usb: The boards that are plugged in; by default, all.
        """
        if not usb:
            usb = [*self.boards, self.collector]
        plugged = [Port(board.mac) for board in usb]
        with (
            self.host.in_simulation(),
            patch.object(ports, "choose", return_value=plugged),
            patch.object(ports, "choose_if_any", return_value=plugged),
            terminal(),
        ):
            arguments = *shlex.split(words), "--cluster", self.file
            return output_of(*arguments, code=code, typed="\n".join(answers), usb=self.host.usb)
