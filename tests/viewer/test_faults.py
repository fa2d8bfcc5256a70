"""Injecting faults from the viewer, and how they are displayed."""

import re

import pytest
from PyQt6.QtCore import Qt
from PyQt6.QtWidgets import QDialog, QMessageBox

from raftnow.firmware import frame_types
from raftnow.firmware.node.admin import NO_HEAP
from raftnow.host_ui.client.faults import KINDS, POWER, Fault, FaultInjector
from raftnow.host_ui.model.active_faults import active_faults
from raftnow.host_ui.model.model import Model
from raftnow.host_ui.model.recording import FAULT
from raftnow.host_ui.viewer.keys import NODE
from tests.viewer.user import injected_faults, message_boxes

pytestmark = pytest.mark.usefixtures("simulated")


def positions(window):
    """Return the position of each node, in px."""
    return {node: box.center().toPoint() for node, box in window.topology.boxes.items()}


def press(qtbot, window, keys):
    for key in keys:
        qtbot.keyClick(window, key)


def test_shortcuts_inject_faults_into_selected_node_and_heal_them(window, qtbot, simulated):
    # A digit selects a node, and a letter injects a fault.
    for keys, wanted in (
        ("1L", "step-down 1"),
        ("4U", "pause 4 2000 ms"),
        ("P", "partition 4 / 1 2 3 5"),
    ):
        press(qtbot, window, keys)
        qtbot.waitUntil(lambda wanted=wanted: injected_faults(window)[-1:] == [wanted])
    qtbot.waitUntil(lambda: "partition 4" in window.faults.label.text())

    # A second P ends the partition.
    press(qtbot, window, "P")
    qtbot.waitUntil(lambda: injected_faults(window)[-1] == "heal")
    qtbot.waitUntil(window.faults.isHidden)
    # The faults went to the nodes by radio. Only the healing also involves the simulator.
    assert {name for name, _, _ in simulated.method_calls} == {"heal"}


def test_node_menu_cuts_one_link_in_both_directions(window, qtbot):
    window.navigation.select(2)
    window.commands.menus[NODE].aboutToShow.emit()
    links = {action.text(): action for action in window.faults.links.actions()}
    assert list(links) == ["node 1", "node 3", "node 4", "node 5"]

    links["node 4"].trigger()
    qtbot.waitUntil(lambda: sorted(injected_faults(window)) == ["cut 2 to 4", "cut 4 to 2"])


def test_rejected_fault_is_not_shown_as_active(window, qtbot, cluster):
    # Make every node reject faults, and then try to partition node 4.
    for node in cluster.nodes.values():
        requests = node.driver.replica.client_routes[frame_types.FAULT].__self__
        requests._inject = lambda *_: NO_HEAP
    press(qtbot, window, "4P")
    rejected = re.compile(r"partition 4 / 1 2 3 5: node \d: rejected")

    def matching_events():
        return [event for event in window.model.events if rejected.match(event.text)]

    qtbot.waitUntil(lambda: len(matching_events()) == 5)  # one rejection from each node
    assert injected_faults(window) == []
    assert window.topology.scene.groups == []


def test_faults_are_active_until_they_expire_or_are_ended():
    model = Model()
    faults = "mute 3 for 10 s", "cut 1 -> 2", "kill 4", "reboot 3", "mute 3"
    for at_ms, words in enumerate(faults):
        model.note(at_ms, None, FAULT + words)

    # The first "mute" fault ended when its node rebooted. Only "kill" lasts longer than a minute.
    assert list(map(str, active_faults(model, 1000))) == ["cut 1 to 2", "kill 4", "mute 3"]
    assert list(map(str, active_faults(model, 61_000))) == ["kill 4"]

    for words in ("heal", "start 4"):
        model.note(2000, None, FAULT + words)
    assert active_faults(model, 2000) == {}


@pytest.mark.costly
def test_fault_needs_a_selected_node_if_there_is_no_leader(window, qtbot, cluster):
    cluster.kill(1, 2, 3)
    qtbot.waitUntil(lambda: window.model.leader() is None)

    press(qtbot, window, ["U", "P"])  # These shortcuts pause and partition a node.
    assert injected_faults(window) == []
    assert len(message_boxes(window)) == 2
    assert all("Select a node first" in text for text in message_boxes(window))


def test_typing_in_a_field_does_not_trigger_shortcuts(window, qtbot):
    window.panels.form.value.setFocus()
    qtbot.keyClicks(window.panels.form.value, "k p")

    assert injected_faults(window) == []
    assert window.panels.form.value.text() == "k p"


def test_node_menu_has_six_actions_and_kill_crosses_the_node_out(window, qtbot, cluster, simulated):
    menu = window.commands.menus[NODE]
    window.navigation.select(1)

    def texts():
        menu.aboutToShow.emit()
        return [action.text().replace("&", "") for action in menu.actions() if action.isVisible()]

    assert texts()[:4] == ["Switch off", "Split off", "Pause for 2 s", "Step down"]
    assert texts()[4:] == ["Cut its link to", "Other faults…"]

    # The window's controls are a mock, so the test itself switches the node off and on.
    cluster.kill(1)
    menu.actions()[0].trigger()
    simulated.kill.assert_called_once_with(1)

    node = window.model.nodes[1]
    qtbot.waitUntil(lambda: window.topology.is_gone(node))
    assert not node.silent, "a killed node is crossed out before the silence timeout"
    assert texts()[0] == "Switch on"

    menu.actions()[0].trigger()
    simulated.start.assert_called_once_with(1)

    cluster.revive(1)
    qtbot.waitUntil(lambda: not window.topology.is_gone(node))


@pytest.mark.parametrize("is_injected", [True, False])
@pytest.mark.slow
def test_nodes_keep_their_positions_when_the_leader_dies(window, qtbot, cluster, is_injected):
    before = None
    # Wait until the layout has settled.
    while before != (now := positions(window)):
        before = now
        qtbot.wait(500)

    # The window's power controls are a mock, so the test itself kills the node in both cases.
    if is_injected:
        window.faults.inject("kill 1")
    cluster.kill(1)
    layouts = []

    def record_layout_until_new_leader():
        layouts.append(positions(window))
        return window.model.nodes[1].silent and window.model.leader() == 2

    qtbot.waitUntil(record_layout_until_new_leader)

    # Wait a little, in case the nodes start to move late.
    qtbot.wait(500)
    assert all(layout == before for layout in [*layouts, positions(window)])


@pytest.mark.costly
def test_partition_groups_are_drawn_apart(window, qtbot, cluster):
    topology = window.topology
    window.faults.inject("partition 1 4 / 2 3 5")
    qtbot.waitUntil(lambda: topology.scene.groups == [[1, 4], [2, 3, 5]])

    middle = topology.width() / 2

    def nodes_on_the_left():
        return [node for node, at in positions(window).items() if at.x() < middle]

    qtbot.waitUntil(lambda: sorted(nodes_on_the_left()) == [1, 4])
    qtbot.waitUntil(lambda: "3 of 5 nodes follow the leader" in window.header.label.text())
    assert window.faults.isVisible()

    # Heal the partition without telling the window, as another host would.
    FaultInjector(window.link.client).do(Fault("heal"), window.now_ms())
    healed_ms = window.now_ms()
    qtbot.waitUntil(lambda: topology.scene.groups == [])
    assert window.now_ms() - healed_ms < 5000

    # The viewer also infers a partition when nodes follow different leaders, here 1 and 3.
    # Node 5 follows nobody, and is drawn with the second group.
    window.history.model.groups = lambda: {1: [1, 2], 3: [3, 4]}
    qtbot.waitUntil(lambda: topology.scene.groups == [[1, 2], [3, 4, 5]])


def open_fault_dialog(window):
    """Open and return the fault dialog."""
    window.commands.by_name["fault"].trigger()
    return next(dialog for dialog in window.findChildren(QDialog) if dialog.isVisible())


def listed_faults(box):
    return [box.list.topLevelItem(row).text(0) for row in range(box.list.topLevelItemCount())]


def test_fault_dialog_lists_all_faults_and_injects_the_selected_one(window, qtbot):
    # Select node 4, so that the dialog offers faults for that node.
    press(qtbot, window, "4")
    box = open_fault_dialog(window)
    words = listed_faults(box)
    assert [text.split()[0] for text in words] == list(KINDS)
    assert {"mute 4", "cut 4 to 1", "partition 4 / 1 2 3 5", "heal", "kill 4"} <= set(words)

    # Choose the second fault in the list.
    qtbot.keyClick(box.list, Qt.Key.Key_Down)
    qtbot.keyClick(box.list, Qt.Key.Key_Return)
    qtbot.waitUntil(lambda: injected_faults(window) == ["deafen 4"])


def test_fault_dialog_accepts_typed_faults_and_stays_open_on_error(window, qtbot):
    box = open_fault_dialog(window)
    box.line.setText("mutee 3")
    qtbot.keyClick(box.line, Qt.Key.Key_Return)
    assert "no such fault" in box.error_label.text()
    assert box.line.text() == "mutee 3"

    box.line.setText("mute 3 for 5 s")
    qtbot.keyClick(box.line, Qt.Key.Key_Return)
    qtbot.waitUntil(lambda: injected_faults(window) == ["mute 3 for 5 s"])
    assert not [dialog for dialog in window.findChildren(QDialog) if dialog.isVisible()]


def test_power_faults_are_not_offered_for_real_boards(window, simulated):
    # The simulation's controls are falsy if the nodes are real boards.
    simulated.__bool__.return_value = False
    box = open_fault_dialog(window)

    offered = [text.split()[0] for text in listed_faults(box)]
    assert offered == [kind for kind in KINDS if kind not in POWER]


def test_faults_on_real_boards_need_confirmation(window, qtbot, simulated, monkeypatch):
    # The simulation's controls are falsy if the nodes are real boards.
    simulated.__bool__.return_value = False
    buttons = QMessageBox.StandardButton
    answers = [buttons.No, buttons.Yes]
    monkeypatch.setattr(QMessageBox, "question", lambda *_: answers.pop(0))
    # The user declines to pause node 4.
    press(qtbot, window, "4U")
    assert injected_faults(window) == []

    # After one Yes, the next fault needs no confirmation.
    press(qtbot, window, [Qt.Key.Key_U, Qt.Key.Key_K])
    wanted = ["pause 4 2000 ms", "reboot 4"]
    qtbot.waitUntil(lambda: injected_faults(window) == wanted)
    assert answers == []


def test_actions_explain_that_they_need_live_mode(window, qtbot):
    window.player.toggle()  # pauses, and so leaves live mode
    for name in ("power", "heal", "write", "menu"):
        window.commands.by_name[name].trigger()

    assert len(message_boxes(window)) == 4
    assert all("press End" in text for text in message_boxes(window))
    assert injected_faults(window) == []


@pytest.mark.slow
def test_banner_warns_that_the_values_may_be_out_of_date(window, cluster, qtbot):
    qtbot.waitUntil(lambda: window.model.newest_store() is not None)
    cluster.kill(1, 2, 3)  # a majority of the five nodes
    qtbot.waitUntil(lambda: "may be out of date" in window.error_banner.label.text())
