"""`raftnow cluster rotate-secret`: a running cluster replaces the secret of a stolen board."""

import threading
import time

import pytest
from typer.testing import CliRunner

from raftnow.firmware.node.admin import COUNTS
from raftnow.host_ui.client.cluster_config import ClusterConfig
from raftnow.host_ui.client.link import Link, LinkError
from raftnow.raft.message import STALE
from raftnow.tools.boards import BoardError
from raftnow.tools.cli import main as cli
from rigs.clock import Thread
from rigs.virtual.cluster import VirtualCluster
from tests.waiting import WAIT_S, wait_until

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards")]


class BackgroundWriter(Thread):
    """A client that writes continuously, and is never handed the new secret directly."""

    def __init__(self, cluster):
        super().__init__(target=self._write)
        self._cluster = cluster
        self._over = threading.Event()
        self.written = []  # the time of each commit

    def _write(self):
        with Link.to(self._cluster) as link:
            while not self._over.is_set():
                try:
                    command = link.set(link.wait_leader(WAIT_S), 0, len(self.written), 5)
                except LinkError:
                    continue
                if command.state == "committed":
                    self.written.append(time.monotonic())
                time.sleep(0.05)

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self._over.set()
        self.join()


def test_a_stolen_board_cannot_use_the_cluster_after_a_secret_rotation():
    with VirtualCluster("rotated", 4) as demo:
        boards, file = demo.boards, demo.boards.directory / "cluster.toml"
        stolen = ClusterConfig.load(file)

        def rotate_secret(*ports, lost=()):
            words = [word for port in ports for word in ("--port", boards.port(port))]
            words += [word for node in lost for word in ("--lost", str(node))]
            command = ["cluster", "rotate-secret", "--cluster", str(file), *words]
            return CliRunner().invoke(cli.app, command)

        with BackgroundWriter(ClusterConfig.load(file)) as writer:
            # Node 4 is stolen after it has received the next secret.
            for ports, lost, left in (
                (["node4"], (), "new secret yet: 1, 2, 3."),
                (["node1"], (4,), "new secret yet: 2, 3."),
                (["node2", "node3"], (), "plug in the collector"),
            ):
                done = rotate_secret(*ports, lost=lost)
                assert isinstance(done.exception, BoardError) and left in str(done.exception)
                with Link.to(stolen) as thief:
                    assert thief.set(thief.wait_leader(WAIT_S), 1, 6, WAIT_S).state == "committed"
            done = rotate_secret("collector")
            assert done.exit_code == 0, done.output
            assert "all boards use the new secret" in done.output
            changed = time.monotonic()
            wait_until(lambda: writer.written[-1] > changed + 1)
        gaps = [b - a for a, b in zip(writer.written, writer.written[1:], strict=False)]
        print("longest gap %.1f s, %d writes" % (max(gaps), len(gaps)))
        with Link(stolen.host, stolen.port, stolen.network_name, stolen.secret) as thief:
            with pytest.raises(LinkError, match="wrong secret"):
                thief.wait_leader(10)
        for node in (1, 2, 3):
            boards.kill(demo.board(node))
        boards.start_all()
        with Link.to(ClusterConfig.load(file)) as link:
            assert link.set(link.wait_leader(WAIT_S), 1, 7, WAIT_S).state == "committed"
            assert link.run(lambda: {1, 2, 3} <= link.client.nodes.keys(), WAIT_S)
            for node in (1, 2, 3):
                assert link.read(node, 10, STALE, COUNTS).values["secret"] > 0, "node 4 is in range"
            assert 4 not in link.client.nodes
