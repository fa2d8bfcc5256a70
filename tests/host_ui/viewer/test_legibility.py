"""Opens every tab, menu, drop-down list, dialog and tooltip that a window has, and reads it."""

from collections import Counter

import pytest
from PyQt6.QtCore import QEvent, QObject, QPoint, QTimer
from PyQt6.QtGui import QAction
from PyQt6.QtWidgets import QApplication, QComboBox, QDialog, QMenu, QToolButton, QToolTip, QWidget

from raftnow.host_ui.presentation.lessons import FREE_PLAY
from raftnow.host_ui.viewer.widgets import theme
from raftnow.tools.demo.demo import Demo
from tests.host_ui.viewer.legibility import SCREEN, faults_in, tooltip
from tests.host_ui.viewer.user import click_switch, submit

pytestmark = [pytest.mark.slow, pytest.mark.needs("font")]

# These would close the window, resize it or its text, or change the theme.
NOT_TRIGGERED = "quit", "whole", "bigger", "smaller", "theme", "details"


class Reader(QObject):
    """Reads what is opened. A dialog is read and closed as soon as it appears.

    Attributes:
        seen: How many widgets of each kind it has read.
    """

    def __init__(self, window, qtbot):
        super().__init__(window)
        self.faults = []
        self.seen = Counter()
        self._window = window
        self._qtbot = qtbot

    def read(self, kind, widget):
        QApplication.processEvents()
        self.seen[kind] += 1
        self.faults += [f"{kind}: {fault}" for fault in faults_in(widget)]

    def eventFilter(self, widget, event):
        if event.type() == QEvent.Type.Show and isinstance(widget, QDialog):
            QTimer.singleShot(0, lambda: self._read_dialog(widget))  # It may be modal.
        return False

    def _read_dialog(self, dialog):
        try:
            self.read("dialog", dialog)
            self._read_lists(dialog)
        finally:
            dialog.close()

    def _read_lists(self, root):
        for box in root.findChildren(QComboBox):
            if box.isVisible() and box.window() is root.window():
                box.showPopup()
                self.read("list", box.view().window())
                box.hidePopup()

    def walk(self):
        window = self._window
        window.header.buttons["Details"].click()
        self._qtbot.wait(200)
        for tab in window.findChildren(QToolButton):
            if tab.isCheckable():
                tab.click()
                self._qtbot.wait(200)
                self.read("tab", window.panels.tabs.parent())
                self._read_lists(window)

        for menu in window.findChildren(QMenu):
            menu.popup(QPoint())
            if not menu.isEmpty():
                self.read("menu", menu)
            menu.hide()

        for text in {widget.toolTip() for widget in window.findChildren(QWidget)} - {""}:
            QToolTip.showText(QPoint(), text, window)
            self.read("tooltip", tooltip())
        QToolTip.hideText()

    def trigger(self, calls):
        QApplication.instance().installEventFilter(self)
        try:
            for call in calls:
                call()
                self._qtbot.wait(100)
        finally:
            QApplication.instance().removeEventFilter(self)


def actions_of(window) -> list[QAction]:
    actions = window.commands.by_name
    return [action.trigger for name, action in actions.items() if name not in NOT_TRIGGERED]


@pytest.fixture(params=[theme.DARK, theme.LIGHT], ids=lambda look: look.name)
def look(request, monkeypatch, tmp_path):
    (tmp_path / "run.raftlog").touch()
    monkeypatch.chdir(tmp_path)  # The file dialogs list this folder.
    return request.param


def test_all_of_a_cluster_s_window_can_be_read(open_window, qtbot, tmp_path, look):
    with Demo(file=tmp_path / "cluster.toml", awaits_client=True) as demo:
        demo.live.run_example("integers")
        window = open_window(demo, look, is_demo=True)
        window.resize(SCREEN)
        qtbot.waitUntil(lambda: len(window.model.keys()) == 5)
        submit(window, qtbot, "set", 2, 34)
        reader = Reader(window, qtbot)

        reader.walk()
        window.topology.select(2)
        # After the actions of the menu Time, the view shows the past, which refuses changes.
        reader.trigger([*reversed(actions_of(window)), lambda: window.faults.inject("heal")])

    assert not reader.faults, "\n".join(dict.fromkeys(reader.faults))
    assert reader.seen >= Counter(tab=7, list=4, menu=7, tooltip=10, dialog=5), reader.seen


def test_all_of_free_play_s_window_can_be_read(open_window, qtbot, look):
    window = open_window(look=look, lesson=FREE_PLAY)
    window.resize(SCREEN)
    qtbot.wait(500)
    click_switch(window, qtbot, 3)
    reader = Reader(window, qtbot)

    reader.walk()
    qtbot.waitUntil(lambda: window.topology.scene.flights)
    window.topology.flight_picked.emit(window.topology.scene.flights[0], QPoint())
    reader.read("popup", QApplication.activePopupWidget())
    QApplication.activePopupWidget().close()
    reader.trigger([*actions_of(window), window.close])

    assert not reader.faults, "\n".join(dict.fromkeys(reader.faults))
    assert reader.seen >= Counter(tab=7, menu=7, popup=1, dialog=5), reader.seen
