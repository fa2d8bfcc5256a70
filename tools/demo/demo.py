"""Runs a cluster of simulated nodes in a thread, at a UDP port.

    with Demo(nodes=5) as demo, Link.to(demo.cluster) as link:
        link.wait_leader(10)

Only this file of tools.demo has threads, sockets and files.
"""

import contextlib
import select
import socket
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path

from raftnow.host_ui.client.cluster_config import BoardEntry, ClusterConfig
from raftnow.host_ui.client.printing import echo
from raftnow.tools.demo.app_output import AppOutput
from raftnow.tools.demo.collector import SimulatedCollector
from raftnow.tools.demo.running_demo import CLUSTER_FILE, HOST, DemoError, is_running
from raftnow.tools.demo.world import LiveWorld

STEP_S = 0.005


def bound(port: int) -> socket.socket:
    """A socket at UDP `port` of this computer; 0: any free port. Raises DemoError."""
    udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    try:
        udp.bind((HOST, port))
    except OSError:
        udp.close()
        text = "UDP port %d is in use: end the other program, or choose another port with --port"
        raise DemoError(text % port) from None
    udp.setblocking(False)
    return udp


class Demo:
    """`nodes` simulated nodes and their collector at UDP `port`; 0: any free port. They run inside
    a `with` block. Raises DemoError.

    `app`: {module: source}, the first one has `main`. `seed`, `special`: see
    tools.demo.world.LiveWorld. `file`: the cluster file that is written, for other commands.
    `tell(text)` is called with what apps print, and with errors.
    """

    def __init__(
        self,
        nodes: int = 5,
        port: int = 0,
        app: dict[str, bytes] | None = None,
        seed: int | None = None,
        file: Path = CLUSTER_FILE,
        tell: Callable[[str], object] = lambda text: echo(text, sys.stderr),
        special: dict | None = None,
        **settings,
    ):
        if is_running(file):
            raise DemoError("a demo is running already: close its window, or press Ctrl-C there")
        self._udp = bound(port)
        port = self._udp.getsockname()[1]
        self.cluster = ClusterConfig.create(
            "demo", range(1, nodes + 1), port=port, faults=True, **settings
        )
        self._output = AppOutput(self.cluster.nodes, tell)
        self.world = LiveWorld(self.cluster, seed, self._output.add, special)
        self.world.own_app = app or {}
        for node_id, node in self.world.nodes.items():
            self.cluster.boards.append(BoardEntry(node.mac.hex(), "node", node_id, is_ready=True))
        file.parent.mkdir(parents=True, exist_ok=True)
        self.cluster.save(file)
        self._collector = SimulatedCollector(self.cluster, self.world, self._udp)
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._live, daemon=True, name="simulated nodes")

    def __enter__(self) -> "Demo":
        self._thread.start()
        return self

    def __exit__(self, *_) -> None:
        self._ended.set()
        self._thread.join()
        self._udp.close()

    def _live(self):
        while not self._ended.is_set():
            self._step(time.monotonic())
            with contextlib.suppress(OSError):  # on Windows, if a host has closed its socket
                select.select([self._udp], [], [], STEP_S)

    def _step(self, now_s: float) -> None:
        self.world.advance(now_s)
        self._collector.advance(now_s)
        self._output.step(now_s)
