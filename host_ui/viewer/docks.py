"""The panels as docks: users can open, move and close them, and the window remembers that."""

from itertools import pairwise

from PyQt6.QtCore import QByteArray, Qt
from PyQt6.QtGui import QAction
from PyQt6.QtWidgets import QDockWidget, QMainWindow, QTabWidget, QToolButton, QWidget

from raftnow.host_ui.viewer.keys import PANELS
from raftnow.host_ui.viewer.preferences import Preferences
from raftnow.host_ui.viewer.qt import not_null

LAYOUT = 4  # version of the first layout: count up when you change it
BOTTOM, RIGHT = Qt.DockWidgetArea.BottomDockWidgetArea, Qt.DockWidgetArea.RightDockWidgetArea
AT_FIRST = "store"  # the only open panel in a new window
TABS = ("nodes", "logs", "events", "frames")  # below the store, as tabs
WIDTH = 620  # px, of the panels on the right
TITLES, LEAST = 60, 200  # px: height of title and tab; smallest height of a panel


def is_seen(widget: QWidget) -> bool:
    """True if a part of it can be seen. For Qt, hidden tabs are visible, too."""
    return widget.isVisible() and not widget.visibleRegion().isEmpty()


class Docks:
    """The docks of `window` with `panels` (by name). Their positions are kept in `preferences`."""

    def __init__(self, window: QMainWindow, panels: dict[str, QWidget], preferences: Preferences):
        self._window = window
        self._preferences = preferences
        self.docks = {}
        self.actions = {}  # panel: the action that shows or hides it
        self.buttons = []  # the same actions as buttons
        self._fitted = set()  # panels that have had their best size once
        window.setCorner(Qt.Corner.BottomRightCorner, RIGHT)
        window.setTabPosition(RIGHT, QTabWidget.TabPosition.North)
        for name, title, key in PANELS:
            dock = self.docks[name] = QDockWidget(title, window)
            dock.setObjectName(name)  # Qt needs it to restore the layout
            dock.setWidget(panels[name])
            action = self.actions[name] = QAction(title, window)
            action.setCheckable(True)
            action.triggered.connect(lambda _, name=name: self._switch(name))
            action.setShortcut(key)
            action.setToolTip(f"Show or hide the panel {title} ({key})")
            window.addAction(action)
            button = QToolButton()
            button.setDefaultAction(action)
            self.buttons.append(button)
        self.reset()

    def reset(self) -> None:
        """Bring back the first layout."""
        for name, dock in self.docks.items():
            dock.setFloating(False)
            self._window.addDockWidget(BOTTOM if name == "timeline" else RIGHT, dock)
            dock.setVisible(name == AT_FIRST)
        for one, other in pairwise(TABS):
            self._window.tabifyDockWidget(self.docks[one], self.docks[other])
        self._fitted = set()

    def restore(self) -> None:
        """Bring back the layout of the last time."""
        state = QByteArray.fromHex(self._preferences.get("layout", "").encode())
        self._window.restoreGeometry(
            QByteArray.fromHex(self._preferences.get("geometry", "").encode())
        )
        if self._window.restoreState(state, LAYOUT):
            self._fitted = {name for name, dock in self.docks.items() if not dock.isHidden()}
        else:
            self.reset()

    def save(self) -> None:
        """Save the layout."""
        self._preferences.put("layout", self._window.saveState(LAYOUT).data().hex())
        self._preferences.put("geometry", self._window.saveGeometry().data().hex())

    def fit(self) -> None:
        """Give each panel its best size when it is opened for the first time. Also update the
        buttons that show which panels are open."""
        seen = {name for name, dock in self.docks.items() if is_seen(dock.widget())}
        for name, action in self.actions.items():
            action.setChecked(name in seen)
        if not seen <= self._fitted:
            self._fitted |= seen
            right = [self.docks[name] for name in seen if name != "timeline"]
            below = [self.docks[name] for name in seen if name == "timeline"]
            high = [self._wanted(dock) for dock in right]
            share, across = self._window.resizeDocks, Qt.Orientation.Horizontal
            share(right, [WIDTH] * len(right), across)
            share(right, high, Qt.Orientation.Vertical)
            share(below, [self._window.width()] * len(below), across)
            share(below, [LEAST] * len(below), Qt.Orientation.Vertical)

    def _wanted(self, dock: QDockWidget) -> int:
        """The best height of a panel, px. Tabs share one place, as high as the highest of them."""
        tabs = [dock, *self._window.tabifiedDockWidgets(dock)]
        return max(LEAST, *(not_null(one.widget()).sizeHint().height() + TITLES for one in tabs))

    def show(self, name: str) -> None:
        """Show a panel, also if it was closed or is behind another tab."""
        self.docks[name].show()
        self.docks[name].raise_()

    def _switch(self, name: str) -> None:
        """Close the panel if it can be seen; else show it."""
        if is_seen(self.docks[name].widget()):
            self.docks[name].close()
        else:
            self.show(name)

    def pull_out(self, name: str) -> None:
        """Move a panel out of the tabs, to its own place below the others."""
        self._window.addDockWidget(RIGHT, self.docks[name])
