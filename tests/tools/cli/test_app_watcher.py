"""`raftnow demo --app` pushes the app again when it is saved."""

import ast
import time
from unittest.mock import Mock

import pytest

from raftnow.tools.app import packing, source
from raftnow.tools.cli import app_watcher
from raftnow.tools.cli.app_watcher import AppWatcher
from raftnow.tools.demo.demo import Demo
from raftnow.tools.sim.observer import Observer
from tests.support.cli import output_of
from tests.support.harness.waiting import WAIT_S, wait_until

pytestmark = [pytest.mark.usefixtures("simulated_time"), pytest.mark.costly]

APP = """\
import asyncio
async def main(cluster):
    print("version %s", open("note.txt").read())
    await asyncio.sleep(1000)
"""
QUIET_S = 3  # A save is pushed within this time.


class Maker(Observer):
    """Edits the app of a running demo, and reads what its nodes and the watcher print."""

    def __init__(self, folder):
        self.file = folder / "app.py"
        self.demo = None
        self.printed_by_node = {}
        self.messages = []

    def printed(self, node, text):
        if text.startswith("version "):
            self.printed_by_node.setdefault(node.id, []).append(text.strip())

    def save(self, text):
        self.file.write_text(text)
        time.sleep(QUIET_S)

    def wait_for(self, line):
        def newest():
            return [lines[-1] for lines in self.printed_by_node.values()]

        wait_until(lambda: newest() == [line] * 3, WAIT_S)


@pytest.fixture
def maker(tmp_path, monkeypatch):
    folder = tmp_path / "app"
    folder.mkdir()
    maker = Maker(folder)
    maker.file.write_text(APP % 1)
    (folder / "note.txt").write_text("a")
    monkeypatch.setattr(app_watcher, "progress", maker.messages.append)
    sources = packing.sources(folder)
    maker.demo = Demo(3, app=sources, file=tmp_path / "cluster.toml")
    maker.demo.world.observers.append(maker)
    with maker.demo, AppWatcher(folder, sources, maker.demo):
        maker.wait_for("version 1 a")
        yield maker


def test_saved_code_and_data_reach_the_nodes_also_from_an_editor_that_renames(maker):
    maker.save(APP % 2)
    maker.wait_for("version 2 a")

    maker.file.with_name("note.txt").write_text("b")
    maker.wait_for("version 2 b")

    maker.file.rename(maker.file.with_name("app.py~"))
    time.sleep(0.1)
    maker.file.with_name("app.tmp").write_text(APP % 3)
    maker.file.with_name("app.tmp").rename(maker.file)
    maker.wait_for("version 3 b")

    assert not [message for message in maker.messages if not message.startswith("pushed app.py")]


def test_save_that_leaves_the_bundle_as_it_is_pushes_nothing(maker):
    maker.file.with_name("test_app.py").write_text("import pytest\n")
    maker.save(APP % 1)

    assert maker.messages == []


@pytest.mark.parametrize(
    "text, message",
    [
        (APP % 2 + "    cluster.put(1)\n", "app.py, line 5: there is no `cluster.put`"),
        (APP % 2 + "#" * packing.SIZE_MAX, "too large to push: restart the demo"),
        (APP % 2 + "import network\nnetwork.WLAN().connect()\n", "needs Wi-Fi: restart the demo"),
    ],
    ids=["mistake", "size", "Wi-Fi"],
)
def test_app_that_cannot_be_pushed_is_reported_once_and_the_old_one_runs_on(maker, text, message):
    maker.save(text)

    assert [message in each for each in maker.messages] == [True]
    assert maker.printed_by_node[1] == ["version 1 a"]

    maker.save(APP % 3)
    maker.wait_for("version 3 a")


def test_only_the_newest_save_is_pushed_once_there_is_a_leader_again(maker):
    world = maker.demo.world
    world.links.partition([[1], [2], [3]])
    time.sleep(QUIET_S)

    maker.save(APP % 2)
    maker.save(APP % 3)
    world.links.heal()
    maker.wait_for("version 3 a")

    assert "waits for a leader" in maker.messages[0]
    assert maker.printed_by_node[1] == ["version 1 a", "version 3 a"]


@pytest.mark.parametrize("event", ["save", "outage"])
def test_push_ends_with_the_newest_save_whatever_happens_meanwhile(maker, monkeypatch, event):
    deploy = app_watcher.deploy
    world = maker.demo.world

    def disturb_and_deploy(*arguments):
        monkeypatch.setattr(app_watcher, "deploy", deploy)
        if event == "save":
            maker.file.write_text(APP % 3)
        else:
            for node in world.nodes.values():
                node.kill(20)
        return deploy(*arguments)

    monkeypatch.setattr(app_watcher, "deploy", disturb_and_deploy)
    maker.save(APP % 2)

    maker.wait_for("version 3 a" if event == "save" else "version 2 a")


@pytest.mark.parametrize("options, watches", [([], True), (["--seconds=9"], False)])
def test_demo_watches_its_app_unless_its_time_is_limited(app_file, monkeypatch, options, watches):
    app = app_file("async def main(cluster):\n    pass\n")

    def edit_the_app(*_, **__):
        app.write_text("async def main(cluster):\n    print(2)\n")
        time.sleep(2 * QUIET_S)

    monkeypatch.setattr("raftnow.tools.cli.demo.show", edit_the_app)

    output = output_of("demo", "--no-gui", "--port=0", "--nodes=1", f"--app={app}", *options)

    assert ("pushed app.py" in output) == watches


def test_no_other_thread_can_parse_meanwhile(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(ast, "parse", Mock(side_effect=lambda *_: source._PARSER_LOCK.locked()))

        was_locked = source.parse(b"")

    assert was_locked
