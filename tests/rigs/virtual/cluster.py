"""A complete cluster of virtual boards on this host, with a collector and the real firmware."""

import shutil
from pathlib import Path
from typing import Any, Self

from raftnow.client.config.cluster_config import BoardEntry, ClusterConfig
from raftnow.client.paths import DATA, ROOT
from raftnow.client.running_demo import is_running, mark_running
from raftnow.tools.build import modules, start_files
from tests.rigs.network.ports import free_udp_port
from tests.rigs.virtual.boards import VirtualBoards
from tests.rigs.virtual.image import VirtualBoardError

BUILD = DATA / "virtual"
COLLECTOR = "collector"


class VirtualCluster:
    """A new cluster of virtual boards with a collector. It runs until the `with` block is left.

    Args:
        name: The cluster's name. Its files are in BUILD / name, which is wiped first.
        nodes: The number of nodes.
        root: The source tree with the firmware.
        seed: The random seed of the radio medium.
        settings: Overrides for raft.settings.
        app: The source code or Path of an app for the nodes.
        gateway: The [gateway] table of the cluster file. Its router is put in range. The boards
            then run in real time, because the broker does.
        voters: The planned number of voters, or None for the default. The other nodes join.
        groups: The names of the boards that are in range of each other, or None for all of them.
        app_files: Further files for the nodes, as {path on the board: contents or Path}.
        real_time: Run the boards in real time, even without a gateway.
        **options: Options for the nodes' boards; see VirtualBoards.add.

    Raises:
        VirtualBoardError: The cluster is already running, or cannot be started.
    """

    def __init__(
        self,
        name: str,
        nodes: int = 5,
        root: Path = ROOT,
        seed: int | None = None,
        settings: dict | None = None,
        app: str | Path | None = None,
        gateway: dict | None = None,
        voters: int | None = None,
        groups: list[list[str]] | None = None,
        app_files: dict | None = None,
        real_time: bool = False,
        **options: Any,
    ) -> None:
        directory = BUILD / name
        if is_running(directory / "cluster.toml"):
            raise VirtualBoardError(f"the cluster {name} is running already: stop it first")
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(parents=True)

        self.cluster = ClusterConfig.create(
            name, range(1, nodes + 1), collector_port=free_udp_port(), gateway=gateway or {}
        )
        if voters is not None:
            self.cluster.settings["planned_voters"] = voters
        self.cluster.save(directory / "cluster.toml")
        self._mark = mark_running(directory / "cluster.toml")

        self.boards = VirtualBoards(directory, seed=seed, real_time=real_time or bool(gateway))
        if gateway:
            router = {"ssid": gateway["wifi"], "key": gateway["wifi_password"], "channel": 1}
            options.setdefault("wifi", router)
        # Create the boards of the collector and the nodes, record them in the cluster file, and
        # start them.
        files = start_files(root)
        firmware = modules(root)
        try:
            config = dict(self.cluster.collector_config())
            collector = self.boards.add(COLLECTOR, config, files=files, modules=firmware)
            if app is not None:
                files = files | {"/app.py": app} | (app_files or {})
            for node in self.cluster.initial_nodes:
                config = dict(self.cluster.node_config(node)) | (settings or {})
                board = self.boards.add(
                    self.board(node), config, files=files, modules=firmware, **options
                )
                self.cluster.boards.append(BoardEntry(board.mac.hex(), "node", node, is_ready=True))
            self.cluster.boards.append(BoardEntry(collector.mac.hex(), COLLECTOR, 0, is_ready=True))
            self.cluster.save(directory / "cluster.toml")
            if groups is not None:
                self.boards.air.partition(groups)
            self.boards.start_all()
            self.boards.wait_for(COLLECTOR, "collector, UDP port")
        except BaseException:
            self.__exit__()
            raise

    @staticmethod
    def board(node: int) -> str:
        """Return the board name of `node`."""
        return f"node{node}"

    def console(self, node: int) -> str:
        """Return all that the board of `node` has printed."""
        return self.boards.log(self.board(node)).read_text(errors="replace")

    def boots(self) -> list[int]:
        """Return how often the board of each node has booted."""
        return [self.boards.boots(self.board(node)) for node in self.cluster.initial_nodes]

    def kill(self, node: int) -> None:
        """Cut the power of `node` until start() is called."""
        self.boards.kill(self.board(node))

    def start(self, node: int) -> None:
        self.boards.start(self.board(node))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.boards.close()
        self._mark.close()
