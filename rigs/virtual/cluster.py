"""A whole cluster on this computer: virtual boards and a collector, with the real firmware."""

import shutil
import socket
from pathlib import Path

from raftnow.host_ui.client.cluster_config import BoardEntry, ClusterConfig
from raftnow.tools.build import DATA, ROOT, modules, start_files
from raftnow.tools.demo.running_demo import is_running
from rigs.virtual.boards import VirtualBoards
from rigs.virtual.image import VirtualBoardError

BUILD = DATA / "virtual"
COLLECTOR = "collector"


def free_port(port: int = 0) -> int:
    """Return UDP `port` if it is free; 0: find one that is free. VirtualBoardError if it is in
    use."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            raise VirtualBoardError(
                "UDP port %d is in use: end the other program, or choose another port" % port
            ) from None
        return probe.getsockname()[1]


class VirtualCluster:
    """`nodes` new virtual boards and a collector, with their files in BUILD / `name`. They run
    inside a `with` block. Raises VirtualBoardError.

    `port`: UDP port of the collector; 0: any free one. `app`: text or Path of the app on the
    boards. `gateway`: as in the cluster file; its router is in reach. `settings`: values of
    raft.settings that are different from the defaults. `options`: see VirtualBoards.add.
    """

    def __init__(
        self,
        name: str,
        nodes: int = 5,
        port: int = 0,
        root: Path = ROOT,
        seed: int | None = None,
        settings: dict | None = None,
        app: str | Path | None = None,
        gateway: dict | None = None,
        **options,
    ):
        directory = BUILD / name
        if is_running(directory / "cluster.toml"):
            raise VirtualBoardError("the cluster %s is running already: end it first" % name)
        port = free_port(port)
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(parents=True)
        self.cluster = ClusterConfig.create(
            name, range(1, nodes + 1), port=port, faults=True, gateway=gateway or {}
        )
        self.cluster.save(directory / "cluster.toml")
        self.boards = VirtualBoards(directory, seed=seed)
        if gateway:
            router = {"ssid": gateway["wifi"], "key": gateway["wifi_password"], "channel": 1}
            options.setdefault("wifi", router)
        files, firmware = start_files(root), modules(root)
        try:
            config = self.cluster.collector_config()
            collector = self.boards.add(COLLECTOR, config, files=files, modules=firmware)
            if app is not None:
                files = files | {"/app.py": app}
            for node in self.cluster.nodes:
                config = self.cluster.node_config(node) | (settings or {})
                board = self.boards.add(
                    self.board(node), config, files=files, modules=firmware, **options
                )
                self.cluster.boards.append(BoardEntry(board.mac.hex(), "node", node, is_ready=True))
            self.cluster.boards.append(BoardEntry(collector.mac.hex(), COLLECTOR, 0, is_ready=True))
            self.cluster.save(directory / "cluster.toml")
            self.boards.start_all()
            # A client gives up on a silent collector sooner than one starts on a busy host.
            self.boards.wait_for(COLLECTOR, "collector, UDP port")
        except BaseException:
            self.boards.close()
            raise

    @staticmethod
    def board(node: int) -> str:
        """The name of node `node`."""
        return "node%d" % node

    def kill(self, node: int):
        """Cut the power of node `node`, until start()."""
        self.boards.kill(self.board(node))

    def start(self, node: int):
        self.boards.start(self.board(node))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.boards.close()
