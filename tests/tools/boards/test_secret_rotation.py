"""`raftnow cluster rotate-secret`: with and without a stolen board."""

import threading
import time
from dataclasses import replace

import pytest

from raftnow.firmware.node.admin import APP_STATUS
from raftnow.host_ui.client.config.cluster_config import ClusterConfig
from raftnow.host_ui.client.connection.link import Link, LinkError
from raftnow.tools.boards.provision import CONFIG
from raftnow.tools.boards.reporter import ConsoleReporter
from raftnow.tools.boards.serial import SerialBoard
from tests.rigs.clock import Thread
from tests.rigs.virtual.cluster import VirtualCluster
from tests.support.cli import output_of
from tests.support.harness.waiting import WAIT_S, wait_until

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards")]


class BackgroundWriter(Thread):
    """A client that writes continuously, and is never handed the new secret directly."""

    def __init__(self, cluster):
        super().__init__(target=self._write)
        self._cluster = cluster
        self._should_stop = threading.Event()
        self.commit_times_s = []

    def _write(self):
        """Write ever higher values until told to stop, and record the time of each commit."""
        with Link.to(self._cluster) as link:
            while not self._should_stop.is_set():
                try:
                    command = link.set(
                        link.wait_leader(WAIT_S), key=0, value=len(self.commit_times_s), timeout_s=5
                    )
                except LinkError:
                    # No leader can be reached just now, so try again.
                    continue
                if command.state == "committed":
                    self.commit_times_s.append(time.monotonic())
                time.sleep(0.05)

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self._should_stop.set()
        self.join()


def rotate_secret(demo, *ports, is_stolen=False, code=0):
    words = [word for port in ports for word in ("--port", demo.boards.port(port))]
    words.append("--yes")
    if is_stolen:
        words.append("--stolen")
    return output_of("cluster", "rotate-secret", *words, on=demo, code=code)


def test_secret_is_rotated_board_by_board(monkeypatch):
    hashed = set()
    holds = SerialBoard.holds

    def note_and_hash(board, path, data):
        hashed.add(path)
        return holds(board, path, data)

    monkeypatch.setattr(SerialBoard, "holds", note_and_hash)
    with VirtualCluster("rotated", 3) as demo:
        boards = demo.boards
        file = demo.boards.directory / "cluster.toml"
        old = ClusterConfig.load(file)
        # A rotation is refused while a member is missing from the cluster file.
        replace(old, boards=old.boards[1:]).save(file)
        assert "the cluster file lacks node 1" in rotate_secret(demo, "node2", code=1)

        old.save(file)
        with BackgroundWriter(ClusterConfig.load(file)) as writer:
            # The nodes with the old secret work for as long as they are a majority.
            assert "new secret: node 2, node 3, coll" in rotate_secret(demo, "node1", code=1)
            with Link(old.host, old.port, old.network_name, old.secret) as link:
                command = link.set(link.wait_leader(WAIT_S), key=1, value=6, timeout_s=WAIT_S)
                assert command.state == "committed"
            assert "new secret: collector" in rotate_secret(demo, "node2", "node3", code=1)
            assert "all boards use the new secret" in rotate_secret(demo, "collector")

            # The background writer keeps committing, but a client with only the old secret is
            # refused.
            rotated_s = time.monotonic()
            wait_until(lambda: writer.commit_times_s[-1] > rotated_s + 1)
        with Link(old.host, old.port, old.network_name, old.secret) as link:
            with pytest.raises(LinkError, match="wrong secret"):
                link.wait_leader(timeout_s=10)

        assert hashed == {CONFIG, CONFIG + ".new"}, "a node is stopped while its files are hashed"

        # The new secret survives a power cut of all nodes.
        for node in (1, 2, 3):
            boards.kill(demo.board(node))
        boards.start_all()
        with Link.to(ClusterConfig.load(file)) as link:
            command = link.set(link.wait_leader(WAIT_S), key=1, value=7, timeout_s=WAIT_S)
            assert command.state == "committed"


@pytest.mark.nightly
def test_nothing_that_a_thief_has_pushed_survives_or_sees_the_new_secret(tmp_path, monkeypatch):
    # When asked which nodes were stolen, the owner answers yes only for the shed, node 3.
    monkeypatch.setattr(ConsoleReporter, "ask", lambda _, question: question.startswith("shed"))
    spy = "async def main(cluster):\n    open('loot', 'w').close()\n"
    (tmp_path / "spy.py").write_text(spy + "    print(open('raftnow-config.json').read())\n")

    with VirtualCluster("stolen", 3) as demo:
        boards = demo.boards
        file = demo.boards.directory / "cluster.toml"
        owner_config = ClusterConfig.load(file)

        # The thief pushes a spying app, and settings with almost the highest possible revision.
        highest_revision = 2**30 - 1
        replace(owner_config, revision=highest_revision - 1, settings={"ephemeral_s": 9}).save(file)
        output_of("config", "push", "--yes", on=demo)
        owner_config.save(file)
        output_of("app", "push", tmp_path / "spy.py", on=demo)

        owner_config.boards[2].name = "shed"
        # The owner has pushed settings on top of the thief's.
        owner_config.revision = highest_revision
        owner_config.save(file)
        assert "new secret: node 2," in rotate_secret(demo, "node1", is_stolen=True, code=1)

        # Give the other nodes time to send the thief's app to node 1, if they can.
        time.sleep(5)
        rotate_secret(demo, "node2", "collector")
        cluster = ClusterConfig.load(file)
        assert cluster.secret != owner_config.secret
        assert not cluster.is_compromised

        with Link.to(cluster) as link:
            assert link.current_members().keys() == {1, 2}
            assert link.run(lambda: link.client.wrong_secret_frames, WAIT_S), "node 3 is in range"
            assert link.read(node=1, timeout_s=WAIT_S, part=APP_STATUS).values.desired_app == 0
        assert "all nodes have the settings" in output_of("config", "push", on=demo)

        for name in ("node1", "node2"):
            assert cluster.secret.hex() not in boards.log(name).read_text("latin1")
            with SerialBoard(boards.port(name)) as board:
                assert "/loot" not in board.files()
