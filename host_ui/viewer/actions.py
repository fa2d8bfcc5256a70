"""The menus and shortcuts of a window, to which each of its parts adds its own actions."""

from collections.abc import Callable, Iterable

from PyQt6.QtGui import QAction, QKeySequence
from PyQt6.QtWidgets import QWidget

from raftnow.host_ui.model.player import Player
from raftnow.host_ui.viewer.keys import MENUS, NODE, TIME, Row
from raftnow.host_ui.viewer.menu import Menu


class Actions:
    """The actions of `window`. Single-letter shortcuts do not apply in text fields.

    Attributes:
        rows: The definitions of the actions, in the order of the menus.
        by_name: Maps the name of each row to its action.
        menus: Maps each title in MENUS to its menu.
    """

    def __init__(self, window: QWidget) -> None:
        self._window = window
        self.rows: list[Row] = []
        self.by_name: dict[str, QAction] = {}
        self.menus = {title: Menu(title, window) for title in MENUS}

    def add(self, rows: Iterable[Row], is_enabled: bool = True) -> None:
        """Create an action for each of `rows`, at the end of its menu."""
        for row in rows:
            action = QAction(row.text, self._window)
            action.setShortcuts(QKeySequence.listFromString(row.keys))
            action.setEnabled(is_enabled)
            if row.is_switch:
                action.setCheckable(True)
                action.toggled.connect(row.act)
            else:
                action.triggered.connect(lambda _, act=row.act: act())
            self._window.addAction(action)
            if row.menu:
                self.menus[row.menu].addAction(action)
            self.by_name[row.name] = action
            self.rows.append(row)

        # Keep the rows in the order of the menus. Rows without a menu sort with the Node menu.
        self.rows.sort(key=lambda row: MENUS.index(row.menu or NODE))

    def add_digits(self, act: Callable[[int], None]) -> None:
        """Make the keys 1 to 9 call `act(digit)`."""
        for digit in range(1, 10):
            action = QAction(self._window)
            action.setShortcut(QKeySequence(str(digit)))
            action.triggered.connect(lambda _, digit=digit: act(digit))
            self._window.addAction(action)


def playback_rows(player: Player) -> list[Row]:
    """Return the actions that move through the history."""
    return [
        Row("pause", TIME, "&Pause", "Space", player.toggle),
        Row("back", TIME, "One frame &back", "Left", lambda: player.step(-1)),
        Row("step", TIME, "One frame &forward", "Right; .", lambda: player.step(1)),
        Row("before", TIME, "P&revious event", "Shift+N", lambda: player.jump(back=True)),
        Row("next", TIME, "&Next event", "N", player.jump),
        Row("slower", TIME, "&Slower", "[", lambda: player.change_speed(-1)),
        Row("faster", TIME, "F&aster", "]", lambda: player.change_speed(1)),
        Row("first", TIME, "To the be&ginning", "Home", lambda: player.go(0)),
        Row("live", TIME, "To the &end", "End", player.go_live),
    ]
