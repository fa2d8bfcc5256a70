"""`raftnow flash`, and then the viewer: on virtual boards, by USB and through a collector."""

from types import SimpleNamespace

import pytest
from PyQt6.QtCore import Qt
from PyQt6.QtWidgets import QMessageBox

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.observer.state.report import UDP, USB
from raftnow.host_ui.viewer.panels.empty_store import ADD
from raftnow.tools.flasher.hardware.usb import SerialUsb
from tests.host_ui.viewer.user import click_wall, cut_off, injected_faults
from tests.rigs.blank.boards import BlankBoards
from tests.rigs.blank.redirect import redirect
from tests.support.cli import output_of
from tests.support.harness.marks import nightly_except
from tests.support.usb_testbed import usb_testbed
from tests.tools.flasher.fake_host import parallel_map

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards")]


@pytest.fixture
def testbed(tmp_path, qtbot):
    with usb_testbed(3, tmp_path) as testbed:
        testbed.run("flash", "--all", "--yes")
        yield testbed


def row_of(window, key):
    """Return the value of `key` on each node, as text. The keys 0 to 4 are also the row numbers."""
    cells = [window.panels.store.item(key, column) for column in range(3)]
    return [cell.text() if cell else None for cell in cells]


@pytest.mark.parametrize("via", [USB, UDP])
@pytest.mark.repeated(daily_cases=1)
def test_user_writes_through_node_2_and_sees_the_next_leader(testbed, open_window, qtbot, via):
    if via == UDP:
        # Flash a fourth board as the collector, and unplug all boards so that only UDP is left.
        testbed.add()
        testbed.edit(collector_address="127.0.0.1")
        testbed.run("flash", "--role", "collector", "--yes")
        testbed.unplug(1, 2, 3, 4, keeps_power=True)
    window = open_window(testbed)
    qtbot.waitUntil(lambda: window.panels.offer.isVisible())

    # The store is empty, so the viewer offers to add five integers.
    window.panels.offer.buttons[ADD].click()
    qtbot.waitUntil(lambda: row_of(window, 4) == ["0"] * 3)

    window.panels.store.chosen.emit(1, 1)  # the cell of key 1 at node 2
    window.panels.form.value.setText("34")
    qtbot.keyClick(window.panels.form.value, Qt.Key.Key_Return)
    qtbot.waitUntil(lambda: row_of(window, 1) == ["34"] * 3)

    leader = window.model.leader()
    testbed.boards.kill(str(leader))
    qtbot.waitUntil(lambda: window.model.leader() not in (None, leader))

    # Give a false warning time to appear.
    qtbot.wait(3000)

    assert (window.topology.scene.host_link.medium, window.topology.scene.host_link.is_up) == (
        via,
        True,
    )
    assert not window.panels.offer.isVisible()
    assert not window.error_banner.isVisible()
    assert not window.model.alarms

    # Without a link, nobody knows how the nodes are.
    if via == UDP:
        testbed.boards.kill("4")
    else:
        testbed.unplug(1, 2, 3, keeps_power=True)
    qtbot.waitUntil(lambda: window.topology.scene.headline == "No connection")
    assert [node.word for node in window.topology.scene.nodes.values()] == ["unknown"] * 3
    qtbot.waitUntil(window.error_banner.isVisible)
    assert via == UDP or "No answer from the collector" not in window.error_banner.label.text()


def test_viewer_without_a_link_says_what_to_do_and_recovers(testbed, open_window, qtbot):
    testbed.unplug(1, 2, 3, keeps_power=True)
    window = open_window(testbed)

    qtbot.waitUntil(lambda: "plug a node into the USB socket" in window.error_banner.label.text())

    testbed.plug(2)
    qtbot.waitUntil(lambda: window.topology.scene.host_link.node == 2 and window.model.leader())

    assert not window.error_banner.isVisible()


def test_fault_is_injected_only_after_consent(testbed, open_window, qtbot, monkeypatch):
    answers = [QMessageBox.StandardButton.Cancel, QMessageBox.StandardButton.Yes]
    monkeypatch.setattr(QMessageBox, "exec", lambda *_: answers.pop(0))
    window = open_window(testbed)
    qtbot.waitUntil(lambda: window.model.leader() and len(window.model.nodes) == 3)

    follower = window.model.leader() % 3 + 1
    window.navigation.select(follower)
    boots = testbed.boards.boots(str(follower))

    window.faults.inject(f"deafen {follower}")
    window.faults.inject(f"mute {follower} 1%")

    qtbot.waitUntil(lambda: injected_faults(window) == [f"mute {follower} 1%"])

    # The viewer does not ask again. On a real board, the action "power" restarts the node.
    window.commands.by_name["power"].trigger()
    qtbot.waitUntil(lambda: testbed.boards.boots(str(follower)) == boots + 1)


def test_dragged_line_partitions_virtual_boards_and_a_click_heals_them(
    testbed, open_window, qtbot, monkeypatch
):
    monkeypatch.setattr(QMessageBox, "exec", lambda *_: QMessageBox.StandardButton.Yes)
    window = open_window(testbed)
    qtbot.waitUntil(lambda: window.model.leader() and len(window.model.nodes) == 3)
    leader = window.model.leader()
    qtbot.wait(1000)  # The cards glide to their places.

    cut_off(window, qtbot, leader)
    qtbot.waitUntil(lambda: [leader] in window.topology.scene.groups)
    qtbot.waitUntil(lambda: window.model.leader() not in (None, leader))

    assert len(injected_faults(window)) == 1

    click_wall(window, qtbot)
    qtbot.waitUntil(lambda: not window.topology.scene.groups)
    qtbot.waitUntil(lambda: window.model.nodes[leader].leader == window.model.leader())


@pytest.mark.needs("images")
@pytest.mark.parametrize("is_rebuilt", nightly_except([False], [False, True]))
def test_blank_boards_are_flashed_and_the_viewer_shows_what_their_app_writes(
    open_window, qtbot, tmp_path, monkeypatch, is_rebuilt
):
    """These are the boards of `make boards`, with the whole image, but in simulated time."""
    app = tmp_path / "app.py"
    app.write_text("async def main(cluster):\n    await cluster.set(0, 34)\n")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(SerialUsb, "map", staticmethod(parallel_map))

    with BlankBoards(tmp_path, 3):
        for options in ("--all", "--app", app), ("--role", "collector"):
            redirect(tmp_path, monkeypatch.setattr)
            output_of("flash", "--yes", *options)
        if is_rebuilt:  # without the app, so the key must come from the old store
            output_of("cluster", "rebuild", "--yes")
        window = open_window(SimpleNamespace(cluster=ClusterConfig.load("cluster.toml")))

        qtbot.waitUntil(lambda: row_of(window, 0) == ["34"] * 3)
        qtbot.waitUntil(lambda: window.topology.scene.host_link.medium == UDP)

        # The bootloader sends each journal in one burst, which the port must not cut.
        assert output_of("cluster", "destroy", "--yes").count("is erased") == 4
