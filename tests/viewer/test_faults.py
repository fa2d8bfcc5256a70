"""Faults that the user causes in the window, and how they look."""
# ruff: noqa: F811

import re

import pytest
from PyQt6.QtCore import Qt
from PyQt6.QtWidgets import QDialog, QMessageBox

from raftnow.host_ui.client.faults import KINDS, POWER
from raftnow.host_ui.model.active_faults import active_faults
from raftnow.host_ui.model.model import Model
from raftnow.host_ui.model.recording import FAULT
from raftnow.host_ui.viewer.keys import NODE
from tests.viewer.test_viewer import boxes, cluster, open_window  # noqa: F401


class SimulationControl:
    """Nodes that can be killed and started."""

    def __init__(self):
        self.done = []

    def kill(self, node):
        self.done.append(("kill", node))

    def start(self, node):
        self.done.append(("start", node))

    def part(self, groups):
        self.done.append(("part", groups))

    def heal(self):
        self.done.append("heal")


def opened(open_window, cluster, qtbot, **options):
    window = open_window(cluster.port, cluster.secret, **options)
    qtbot.waitUntil(lambda: len(window.model.node_ids()) == 5 and window.model.leader() == 1)
    window.guide.stop()
    window.topology.setFocus()
    qtbot.waitUntil(window.isActiveWindow)
    return window


@pytest.fixture
def window(open_window, cluster, qtbot):
    return opened(open_window, cluster, qtbot, simulated=SimulationControl())


def acts(window):
    """The faults that the history has noted."""
    texts = [event.text for event in window.history.events]
    return [text.removeprefix(FAULT) for text in texts if text.startswith(FAULT)]


def positions(window):
    """The position of each node, px."""
    return {node: (round(at.x()), round(at.y())) for node, at in window.topology._points.items()}


def press(qtbot, window, keys):
    for key in keys:
        qtbot.keyClick(window, key)


def test_keys_act_on_the_chosen_node_and_b_ends_all_faults(window, qtbot):
    for keys, wanted in (
        ("1L", "step-down 1"),
        ("4U", "pause 4 2000 ms"),
        ("P", "partition 4 / 1 2 3 5"),
    ):
        press(qtbot, window, keys)
        qtbot.waitUntil(lambda wanted=wanted: acts(window)[-1:] == [wanted])
    qtbot.waitUntil(lambda: "partition 4" in window.faults.label.text())
    press(qtbot, window, "P")
    qtbot.waitUntil(lambda: acts(window)[-1] == "heal")
    qtbot.waitUntil(window.faults.isHidden)
    assert set(window._simulated.done) == {"heal"}


def test_a_fault_that_nodes_reject_is_not_shown(window, qtbot, cluster):
    for node in cluster.nodes.values():
        node.driver.requests._faults = None
    press(qtbot, window, "4P")
    rejected = re.compile(r"partition 4 / 1 2 3 5: node \d: rejected")
    matching_events = lambda: [e for e in window.model.events if rejected.match(e.text)]  # noqa: E731
    qtbot.waitUntil(lambda: len(matching_events()) == 5)
    assert acts(window) == [] and window.topology.groups == []


def test_active_faults():
    model = Model()
    for at_ms, words in enumerate(
        ("mute 3 for 10 s", "cut 1 -> 2", "kill 4", "reboot 3", "mute 3")
    ):
        model.note(at_ms, None, FAULT + words)
    assert list(map(str, active_faults(model, 1000))) == ["cut 1 to 2", "kill 4", "mute 3"]
    assert list(map(str, active_faults(model, 61_000))) == ["kill 4"]
    for words in ("heal", "start 4"):
        model.note(2000, None, FAULT + words)
    assert active_faults(model, 2000) == {}


def test_without_a_leader_a_node_has_to_be_chosen(window, qtbot, cluster):
    for node in (1, 2, 3):
        cluster.kill(node)
    qtbot.waitUntil(lambda: window.model.leader() is None)
    press(qtbot, window, "UP")
    assert acts(window) == [] and len(boxes(window)) == 2
    assert all("Choose a node first" in text for text in boxes(window))


def test_letters_in_a_field_are_not_keys(window, qtbot):
    window.form.value.setFocus()
    qtbot.keyClicks(window.form.value, "k p")
    assert acts(window) == [] and window.form.value.text() == "k p"


def test_the_menu_of_a_node_has_five_actions_and_kill_crosses_it_out(window, qtbot, cluster):
    menu = window.menus[NODE]
    window.select(1)

    def texts():
        menu.aboutToShow.emit()
        return [action.text().replace("&", "") for action in menu.actions()]

    assert texts() == ["Kill", "Split off", "Pause for 2 s", "Step down", "Other faults…"]
    cluster.kill(1)
    menu.actions()[0].trigger()
    assert window._simulated.done == [("kill", 1)]
    node = window.model.nodes[1]
    qtbot.waitUntil(lambda: window.topology.is_gone(node))
    assert not node.silent, "without the order, this takes longer"
    assert texts()[0] == "Start again"
    menu.actions()[0].trigger()
    assert window._simulated.done[-1] == ("start", 1)
    cluster.revive(1)
    qtbot.waitUntil(lambda: not window.topology.is_gone(node))


@pytest.mark.parametrize("is_injected", [True, False])
@pytest.mark.slow
def test_nodes_stay_where_they_are_when_the_leader_dies(window, qtbot, cluster, is_injected):
    window.actions_by_name["tour"].trigger()
    before = None
    while before != (now := positions(window)):  # until the nodes do not move any more
        before = now
        qtbot.wait(500)
    if is_injected:
        window.faults.inject("kill 1")
    cluster.kill(1)
    seen = []

    def is_replaced():
        seen.append(positions(window))
        return window.model.nodes[1].silent and window.model.leader() == 2

    qtbot.waitUntil(is_replaced)
    qtbot.wait(500)  # time to begin a move that must not happen
    assert all(one == before for one in [*seen, positions(window)])


def test_a_split_network_looks_split(window, qtbot, cluster):
    topology = window.topology
    window.faults.part([[1, 4], [2, 3, 5]])
    qtbot.waitUntil(lambda: topology.groups == [[1, 4], [2, 3, 5]])
    middle = topology.width() / 2

    def sides():
        return [node for node, point in topology._points.items() if point.x() < middle]

    qtbot.waitUntil(lambda: sorted(sides()) == [1, 4])
    assert window.faults.isVisible()
    window.faults.heal()
    qtbot.waitUntil(lambda: topology.groups == [])
    # A split that this host has not caused shows by the leaders that nodes follow.
    follow = window.history.model.groups
    window.history.model.groups = lambda: {1: [1, 2], 3: [3, 4]}
    qtbot.waitUntil(lambda: topology.groups == [[1, 2], [3, 4, 5]])
    window.history.model.groups = follow


def choice(window):
    """The dialog with the list of faults."""
    window.actions_by_name["fault"].trigger()
    return next(one for one in window.findChildren(QDialog) if one.isVisible())


def listed(box):
    return [box.list.topLevelItem(row).text(0) for row in range(box.list.topLevelItemCount())]


def test_other_faults_are_chosen_from_a_list(window, qtbot):
    press(qtbot, window, "4")
    box = choice(window)
    words = listed(box)
    assert [text.split()[0] for text in words] == list(KINDS)
    assert {"mute 4", "cut 4 to 1", "partition 4 / 1 2 3 5", "heal", "kill 4"} <= set(words)
    qtbot.keyClick(box.list, Qt.Key.Key_Down)
    qtbot.keyClick(box.list, Qt.Key.Key_Return)
    qtbot.waitUntil(lambda: acts(window) == ["deafen 4"])


def test_a_fault_can_be_typed_and_an_error_stays_in_the_dialog(window, qtbot):
    box = choice(window)
    box.line.setText("mutee 3")
    qtbot.keyClick(box.line, Qt.Key.Key_Return)
    assert "no such fault" in box.wrong.text() and box.line.text() == "mutee 3"
    box.line.setText("mute 3 for 5 s")
    qtbot.keyClick(box.line, Qt.Key.Key_Return)
    qtbot.waitUntil(lambda: acts(window) == ["mute 3 for 5 s"])
    assert not [one for one in window.findChildren(QDialog) if one.isVisible()]


def test_real_boards_are_not_offered_a_power_switch(open_window, cluster, qtbot):
    box = choice(opened(open_window, cluster, qtbot))
    assert [text.split()[0] for text in listed(box)] == [one for one in KINDS if one not in POWER]


def test_faults_on_real_boards_need_the_consent_of_the_user(
    open_window, cluster, qtbot, monkeypatch
):
    window = opened(open_window, cluster, qtbot)
    buttons = QMessageBox.StandardButton
    answers = [buttons.No, buttons.Yes]
    monkeypatch.setattr(QMessageBox, "question", lambda *_: answers.pop(0))
    press(qtbot, window, "4U")
    assert acts(window) == []
    press(qtbot, window, [Qt.Key.Key_U, Qt.Key.Key_K])
    wanted = ["pause 4 2000 ms", "reboot 4"]
    qtbot.waitUntil(lambda: acts(window) == wanted)
    assert answers == []
