"""Dockable panels, whose layout persists between sessions."""

from itertools import pairwise

from PyQt6.QtCore import QByteArray, Qt
from PyQt6.QtGui import QAction
from PyQt6.QtWidgets import QDockWidget, QMainWindow, QTabWidget, QToolButton, QWidget

from raftnow.host_ui.viewer.keys import PANELS
from raftnow.host_ui.viewer.preferences import Preferences
from raftnow.host_ui.viewer.qt import not_null

LAYOUT = 4  # version of the default layout: increment it when you change the layout
BOTTOM, RIGHT = Qt.DockWidgetArea.BottomDockWidgetArea, Qt.DockWidgetArea.RightDockWidgetArea
AT_FIRST = "store"  # the only panel that is open by default
TABS = ("nodes", "logs", "events", "frames")  # tabbed below the store panel
WIDTH = 620  # px: width of the panels on the right
TITLES, LEAST = 60, 200  # px: height of title bar plus tab; minimum panel height


def is_seen(widget: QWidget) -> bool:
    """Return whether any part of `widget` is on screen. Qt calls background tabs visible, too."""
    return widget.isVisible() and not widget.visibleRegion().isEmpty()


class Docks:
    """The dock widgets of a main window.

    Args:
        window: The main window.
        panels: Maps each name in PANELS to its widget.
        preferences: Where the layout is saved.
    """

    def __init__(self, window: QMainWindow, panels: dict[str, QWidget], preferences: Preferences):
        self._window = window
        self._preferences = preferences
        self.docks = {}
        self.actions = {}  # panel name -> the action that toggles it
        self.buttons = []  # the same actions as buttons
        self._fitted = set()  # panels that have already been given their preferred size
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
            action.setToolTip(f"Show or hide the {title} panel ({key})")
            window.addAction(action)
            button = QToolButton()
            button.setDefaultAction(action)
            self.buttons.append(button)
        self.reset()

    def reset(self) -> None:
        """Restore the default layout."""
        for name, dock in self.docks.items():
            dock.setFloating(False)
            self._window.addDockWidget(BOTTOM if name == "timeline" else RIGHT, dock)
            dock.setVisible(name == AT_FIRST)
        for one, other in pairwise(TABS):
            self._window.tabifyDockWidget(self.docks[one], self.docks[other])
        self._fitted = set()

    def restore(self) -> None:
        """Restore the saved layout, or the default one if none is usable."""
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
        """Resize panels when they are first opened, and update the toggle buttons."""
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
        """Return a panel's preferred height in px: the greatest of all panels tabbed with it."""
        tabs = [dock, *self._window.tabifiedDockWidgets(dock)]
        return max(LEAST, *(not_null(one.widget()).sizeHint().height() + TITLES for one in tabs))

    def show(self, name: str) -> None:
        """Open a panel and bring its tab to the front."""
        self.docks[name].show()
        self.docks[name].raise_()

    def _switch(self, name: str) -> None:
        """Close the panel if it is on screen, otherwise show it."""
        if is_seen(self.docks[name].widget()):
            self.docks[name].close()
        else:
            self.show(name)

    def pull_out(self, name: str) -> None:
        """Move a panel out of the tab group and dock it below the others."""
        self._window.addDockWidget(RIGHT, self.docks[name])
