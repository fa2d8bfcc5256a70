"""Deploying an app by dropping its file on the window."""

from unittest.mock import Mock

import pytest
from PyQt6.QtCore import QMimeData, QPointF, Qt, QUrl
from PyQt6.QtGui import QDropEvent
from PyQt6.QtWidgets import QToolTip

from raftnow.client.connection.tasks import complete
from raftnow.client.observer.timeline.watch import Watch
from raftnow.client.status.app_status import short_version
from raftnow.firmware.apps.restart_policy import app_label
from raftnow.host_ui.viewer.source.app_drop import AppDrop
from raftnow.tools.admin import upload
from raftnow.tools.admin.upload import push, read_app_statuses
from raftnow.tools.app.packing import load
from raftnow.tools.demo.demo import Demo
from tests.host_ui.viewer.user import event_words, message_boxes, node_fact
from tests.support.cli import output_of, run_cli
from tests.support.demo_cluster import DemoCluster

STEP_S = 0.05


@pytest.fixture(autouse=True)
def pushes_source(monkeypatch):
    """A DemoCluster passes for boards, but its nodes cannot run bytecode."""
    monkeypatch.setattr(upload, "load", lambda file, is_source: load(file, is_source=True))


def drop(window, path):
    data = QMimeData()
    data.setUrls([path if isinstance(path, QUrl) else QUrl.fromLocalFile(str(path))])
    copy = Qt.DropAction.CopyAction
    left = Qt.MouseButton.LeftButton
    no_modifier = Qt.KeyboardModifier(0)
    window.dropEvent(QDropEvent(QPointF(9, 9), copy, data, left, no_modifier))


@pytest.mark.slow
def test_dropped_app_runs_until_an_example_is_chosen(open_window, qtbot, tmp_path):
    app = tmp_path / "count.py"
    with Demo(3, file=tmp_path / "cluster.toml") as running:
        window = open_window(running, push=push, is_demo=True)
        qtbot.waitUntil(lambda: len(window.model.nodes) == 3 and bool(window.model.leader()))
        assert not window.panels.form.value.acceptDrops(), "it would paste the path"

        # An app with a syntax error is reported, and does not run.
        app.write_text("x = = 1\n")
        drop(window, app)
        qtbot.waitUntil(lambda: message_boxes(window))
        assert "count.py, line 1: SyntaxError" in message_boxes(window)[0]
        qtbot.waitUntil(lambda: node_fact(window, 1, "app") == "–")

        # DATA makes the transfer long enough to be seen. Each of the three nodes then adds 1.
        lines = "async def main(cluster):\n    await cluster.add(0, 1)\n"
        app.write_text(f"DATA = {bytes(6000)!r}\n" + lines)
        drop(window, app)
        qtbot.waitUntil(lambda: "next:" in node_fact(window, 1, "app"))
        node = window.model.nodes[1]
        qtbot.waitUntil(lambda: node.store is not None and node.store.values.get("0") == 3)
        qtbot.waitUntil(lambda: node_fact(window, 1, "app") == "count.py")

        qtbot.mouseMove(window.topology, window.topology.boxes[1].center().toPoint())
        qtbot.waitUntil(lambda: "node 1 runs count.py" in QToolTip.text())
        texts = [event.text for event in window.model.events]
        version = node_fact(window, 1, "version")
        assert any(f"sending count.py (version {version}) to 3 nodes" in text for text in texts)

        # While the dropped app runs, no example in the menu has a check mark. Choosing an example
        # replaces the app.
        choices = window.demo.choices
        qtbot.waitUntil(lambda: not any(action.isChecked() for action in choices.values()))

        choices["pump"].trigger()
        qtbot.waitUntil(lambda: "pump" in window.model.lock_holders())


@pytest.mark.costly
@pytest.mark.parametrize("is_dropped_first", [False, True])
def test_dropping_an_app_reports_a_missing_leader(is_dropped_first, tmp_path):
    """The quorum is lost either after the drop (`is_dropped_first`) or before it."""
    with DemoCluster(nodes=3) as cluster, Watch(cluster.cluster) as watching:
        link = watching.link
        errors = []
        app = tmp_path / "a.py"
        app.write_text("async def main(cluster):\n    pass\n")
        app_drop = AppDrop(link, push, lambda text: None)

        def run(seconds):
            for _ in range(round(seconds / STEP_S)):
                watching.poll()
                app_drop.tick()
                cluster.sleep(STEP_S)

        run(seconds=1)
        if is_dropped_first:
            app_drop.take(str(app), watching.live.model, errors.append)
        cluster.kill(1, 2)
        run(seconds=30 if is_dropped_first else 6)
        if not is_dropped_first:
            app_drop.take(str(app), watching.live.model, errors.append)

        (error,) = errors
        assert "no leader" in error


@pytest.mark.costly
def test_dropped_app_is_deployed_although_the_learners_fall_asleep(tmp_path):
    app = tmp_path / "a.py"
    app.write_text("async def main(cluster):\n    pass\n")
    with (
        DemoCluster(nodes=1, learners=["shed", "cellar"]) as cluster,
        Watch(cluster.cluster) as watching,
    ):
        texts = []
        app_drop = AppDrop(watching.link, push, texts.append)

        def run(seconds):
            for _ in range(round(seconds / STEP_S)):
                watching.poll()
                app_drop.tick()
                cluster.sleep(STEP_S)

        run(seconds=5)

        # Both learners go silent just after the transfer begins, as they would in deep sleep.
        app_drop.take(str(app), watching.live.model, pytest.fail)
        cluster.kill(2, 3)
        run(seconds=20)

        label = app_label("a.py", load(app, is_source=True).number)
        assert texts[-2].startswith(f"sending {label} to 3 nodes")
        assert cluster.nodes[1].apps.running_app == load(app, is_source=True).number


@pytest.mark.costly
def test_drops_that_fail_on_one_follower_keep_the_last_good_app(tmp_path):
    app = tmp_path / "a.py"
    with DemoCluster(nodes=3) as cluster, Watch(cluster.cluster) as watching:
        app_drop = AppDrop(watching.link, push, lambda text: None)

        def run(seconds):
            for _ in range(round(seconds / STEP_S)):
                watching.poll()
                app_drop.tick()
                cluster.sleep(STEP_S)

        def drop(line):
            app.write_text(f"async def main(cluster):\n    {line}\n")
            app_drop.take(str(app), watching.live.model, pytest.fail)
            run(seconds=3)
            return load(app, is_source=True).number

        run(seconds=1)
        good = drop("pass")
        drop("assert cluster.node.id != 3, 1")
        broken = drop("assert cluster.node.id != 3, 2")

        status = complete(read_app_statuses(watching.link, [1]))[1]
        assert (status.running_app, status.before) == (broken, good)


@pytest.mark.slow
def test_broken_push_is_named_and_degrades_the_header(open_window, qtbot, tmp_path):
    app = tmp_path / "bad.py"
    app.write_text("async def main(cluster):\n    print(1 // (3 - cluster.node.id))\n")
    with Demo(3, file=tmp_path / "cluster.toml") as running:
        window = open_window(running, push=push)
        qtbot.waitUntil(lambda: "3 of 3 nodes are up" in window.header.label.text())

        drop(window, app)
        qtbot.waitUntil(lambda: window.model.nodes[3].app_error)
        qtbot.wait(200)

    assert window.topology.scene.colour == "bad"
    assert "the app fails on node 3" in window.header.label.text()
    assert window.panels.logs.table.rows[1][-1].text == "app pushed"
    version = short_version(window.model.nodes[3].app_number)
    assert f"The app is pushed (version {version})" in event_words(window)


@pytest.mark.slow
def test_rollback_is_named_before_and_after_its_commit(open_window, qtbot, tmp_path):
    app = tmp_path / "good.py"
    app.write_text("async def main(cluster):\n    pass\n")
    labels = set()

    def has_event(start):
        rows = window.panels.logs.table.rows.values()
        labels.update(cell.text for row in rows for cell in row if cell)
        return any(words.startswith(start) for words in event_words(window))

    with Demo(3, app={"app": app.read_bytes()}, file=tmp_path / "cluster.toml") as running:
        window = open_window(running, push=push)
        qtbot.waitUntil(lambda: "3 of 3 nodes are up" in window.header.label.text())
        drop(window, app)
        qtbot.waitUntil(lambda: has_event("The app is pushed"))

        output_of("app", "rollback", on=running)
        qtbot.waitUntil(lambda: has_event("The app is rolled back"))

    assert {"app pushed", "app rolled back"} <= labels
    assert "cluster settings" not in labels


def test_dropped_web_link_deploys_nothing(open_window, qtbot):
    with DemoCluster(nodes=1) as cluster:
        window = open_window(cluster, push=pytest.fail)
        qtbot.waitUntil(window.cluster.link.leader)

        drop(window, QUrl("https://example.org/page"))

    assert "on this computer" in message_boxes(window)[0]


def test_viewer_of_a_cluster_file_takes_no_dropped_app(monkeypatch):
    viewer = Mock(**{"run.return_value": 0})
    monkeypatch.setattr("raftnow.tools.cli.view._viewer_or_exit", lambda instead: viewer)

    with DemoCluster(nodes=1) as cluster:
        run_cli("viewer", on=cluster)

    assert "demo" not in viewer.run.call_args.kwargs
