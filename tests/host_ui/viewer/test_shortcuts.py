"""Every listed keyboard shortcut has its documented effect."""

import pytest
from PyQt6.QtGui import QKeySequence
from PyQt6.QtWidgets import QApplication, QDialog, QFileDialog, QMessageBox

from raftnow.host_ui.viewer.widgets import theme
from tests.host_ui.viewer.user import injected_faults, message_boxes


def playback_position(window):
    return window.player.at_ms, window.player.number, window.player.live


# Action name -> a function that reads the state that the action changes.
STATE_READERS = {
    "open": lambda w: w.file_dialogs,
    "save": lambda w: w.file_dialogs,
    "theme": lambda w: theme.look.name,
    "bigger": lambda w: w.appearance.percent,
    "smaller": lambda w: w.appearance.percent,
    "whole": lambda w: w.isFullScreen(),
    "details": lambda w: w.header.buttons["Details"].isChecked(),
    "pause": lambda w: w.player.playing,
    **dict.fromkeys(("back", "step", "live"), playback_position),
    "menu": lambda w: QApplication.activePopupWidget() is not None,
    **dict.fromkeys(("power", "split", "heal"), injected_faults),
    "write": lambda w: w.focusWidget().accessibleName(),
    **dict.fromkeys(("help", "invariants", "press"), message_boxes),
    "quit": lambda w: w.isVisible(),
}


def prepare(window, name):
    """Prepare the window, so that the action `name` changes something."""
    # Close any menu or dialog that the previous action has opened.
    popup = QApplication.activePopupWidget()
    if popup is not None:
        popup.close()
    for box in window.findChildren(QDialog):
        box.close()

    window.player.go_live()
    # These actions move through the timeline, so first pause the player in the middle of it.
    if name in {"back", "step", "live"}:
        window.player.go((window.timeline.first_ms + window.timeline.last_ms) / 2)
        window.player.playing = False

    window.activateWindow()
    window.topology.setFocus()


@pytest.mark.costly
def test_every_shortcut_triggers_its_action(open_window, cluster, simulated, qtbot, monkeypatch):
    # As on real boards, the key for the power restarts a node.
    simulated.__bool__.return_value = False
    monkeypatch.setattr(QMessageBox, "exec", lambda *_: QMessageBox.StandardButton.Yes)
    window = open_window(cluster)
    window.file_dialogs = 0

    def ask_path(*_, **options):
        """Count the file dialog, and answer as if the user had cancelled it."""
        window.file_dialogs += 1
        return "", ""

    monkeypatch.setattr(QFileDialog, "getSaveFileName", ask_path)
    monkeypatch.setattr(QFileDialog, "getOpenFileName", ask_path)
    # The playback actions need some timeline to move in.
    qtbot.waitUntil(lambda: window.timeline.last_ms - window.timeline.first_ms > 2900)

    # List (action name, key) for each shortcut.
    rows = [(row.name, key) for row in window.commands.rows for key in row.keys.split("; ") if key]
    shortcuts = [
        key.toString() for action in window.centralWidget().actions() for key in action.shortcuts()
    ]
    shortcuts = [key for key in shortcuts if key]
    assert len(shortcuts) == len(set(shortcuts)), "Qt ignores a key with two actions"

    for name, key in sorted(rows, key=lambda row: row[0] == "quit"):
        prepare(window, name)
        qtbot.waitUntil(window.isActiveWindow)
        # The previous shortcut may have stopped the leader, so wait until there is a leader again.
        qtbot.waitUntil(lambda: window.timeline.model.leader() is not None)

        before = STATE_READERS[name](window)
        pressed = QKeySequence(key)[0]
        qtbot.keyClick(window, pressed.key(), pressed.keyboardModifiers())

        def has_changed(name=name, before=before):
            return STATE_READERS[name](window) != before

        qtbot.waitUntil(has_changed)


@pytest.mark.costly
def test_shortcuts_work_while_their_menu_is_open(window, qtbot):
    """Left and Right are exempt: they open the adjacent menu."""
    pressed = []
    wanted = []
    for title, menu in window.commands.menus.items():
        for action in menu.actions():
            keys = [
                key for key in action.shortcuts() if key.toString() not in ("", "Left", "Right")
            ]
            if not keys:
                continue

            # Replace the action's handler with one that records its name. Each shortcut must
            # trigger the action and close the menu.
            action.triggered.disconnect()
            action.triggered.connect(lambda _, action=action: pressed.append(action.text()))
            for key in keys:
                menu.popup(window.pos())
                qtbot.keyClick(menu, key[0].key(), key[0].keyboardModifiers())
                wanted.append(action.text())
                assert pressed == wanted, (title, key.toString())
                assert QApplication.activePopupWidget() is None

    assert len(pressed) > 12, "the loop has found the shortcuts"
