"""Dockable panels, whose layout persists between sessions."""

from collections.abc import Collection

from PyQt6.QtCore import QByteArray, Qt
from PyQt6.QtGui import QAction
from PyQt6.QtWidgets import (
    QDockWidget,
    QLabel,
    QMainWindow,
    QTabWidget,
    QToolButton,
    QVBoxLayout,
    QWidget,
)

from raftnow.host_ui.model.style import SUBTITLES
from raftnow.host_ui.viewer import theme
from raftnow.host_ui.viewer.keys import PANELS
from raftnow.host_ui.viewer.preferences import Preferences
from raftnow.host_ui.viewer.qt import not_null

LAYOUT = 6  # version of the default layout: increment it when you change the layout
BOTTOM = Qt.DockWidgetArea.BottomDockWidgetArea
RIGHT = Qt.DockWidgetArea.RightDockWidgetArea
# The groups on the right, from the top. One panel of each is open at a time.
GROUPS = (("store",), ("logs", "nodes"), ("events", "plot", "frames"))
AT_FIRST = ("store", "logs", "events")
WIDTH, LESSON_WIDTH = 620, 740  # px: width of the panels on the right
BELOW = {"timeline": 200, "output": 130}  # the panels below the nodes, and their heights in px
MOST = 0.55  # of the height on the right, for a panel that has others below it


def is_seen(widget: QWidget) -> bool:
    """Return whether any part of `widget` is on screen. Qt calls background tabs visible, too."""
    return widget.isVisible() and not widget.visibleRegion().isEmpty()


def column(*widgets: QWidget | None, stretched: QWidget | None = None) -> QWidget:
    """Stack those `widgets` that are not None. Spare height goes to `stretched`, or below them."""
    stack = QWidget()
    layout = QVBoxLayout(stack)
    layout.setContentsMargins(0, 0, 0, 0)
    layout.setSpacing(0)
    for widget in widgets:
        if widget is not None:
            layout.addWidget(widget, widget is stretched)
    if stretched is None:
        layout.addStretch(1)
    return stack


class Docks:
    """The dock widgets of a main window.

    Args:
        window: The main window.
        panels: Maps each name in PANELS to its widget, or to None if the window lacks it.
        preferences: Where the layout is saved.
        shows: That of a Lesson, which opens only the panels that it is about and saves nothing.
    """

    def __init__(
        self,
        window: QMainWindow,
        panels: dict[str, QWidget | None],
        preferences: Preferences,
        shows: Collection[str],
    ) -> None:
        self._window = window
        self._preferences = Preferences() if shows else preferences
        topics = {"store": "store", "log": "logs"}
        self._at_first = [topics[one] for one in shows if one in topics] if shows else AT_FIRST
        self._width = LESSON_WIDTH if shows else WIDTH
        self._titles: dict[str, QLabel] = {}
        self.docks = {}
        self.actions = {}  # panel name -> the action that toggles it
        self.buttons = []  # the same actions as buttons
        self._fitted = set()  # panels that have already been given their preferred width
        self._offered: dict[str, bool] = {}  # panel that is needed now -> whether it was closed
        self._heights = {}  # dock -> the height that it was last given
        window.setCorner(Qt.Corner.BottomRightCorner, RIGHT)
        window.setTabPosition(RIGHT, QTabWidget.TabPosition.North)
        for name, title, key in PANELS:
            if panels[name] is None:
                continue
            dock = self.docks[name] = QDockWidget(title, window)
            self._titles[name] = QLabel()
            self._titles[name].setObjectName("title")
            dock.setTitleBarWidget(self._titles[name])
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
        for dock in self.docks.values():
            dock.setFloating(False)
            dock.hide()
        for name in (name for name in BELOW if name in self.docks):
            self._window.addDockWidget(BOTTOM, self.docks[name], Qt.Orientation.Vertical)
        for group in GROUPS:
            first, *others = (self.docks[name] for name in group)
            self._window.addDockWidget(RIGHT, first)
            for other in others:
                self._window.addDockWidget(RIGHT, other)
                self._window.tabifyDockWidget(first, other)
            first.setVisible(group[0] in self._at_first)
        self._fitted = set()
        self._heights = {}
        self._offered = {}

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
        """Save the layout, without the panels that have opened by themselves."""
        for name in list(self._offered):
            self.offer(name, False)
        self._preferences.put("layout", self._window.saveState(LAYOUT).data().hex())
        self._preferences.put("geometry", self._window.saveGeometry().data().hex())

    def fit(self) -> None:
        """Resize the panels if they or their numbers of rows have changed. Update the titles."""
        seen = [name for name, dock in self.docks.items() if is_seen(dock.widget())]
        for name, action in self.actions.items():
            action.setChecked(name in seen)
            subtitle = theme.dimmed(SUBTITLES.get(name, ""))
            self._titles[name].setText(f"<big><b>{action.text()}</b></big> &nbsp;{subtitle}")
        resize = self._window.resizeDocks
        for name in set(seen) - self._fitted:
            if name in BELOW:
                resize([self.docks[name]], [BELOW[name]], Qt.Orientation.Vertical)
            elif not self._fitted:
                resize([self.docks[name]], [self._width], Qt.Orientation.Horizontal)
        self._fitted.update(seen)
        docked = [self.docks[name] for name in seen if not self.docks[name].isFloating()]
        right = [dock for dock in docked if self._window.dockWidgetArea(dock) == RIGHT]
        heights = _share_height(sorted(right, key=QDockWidget.y))
        if heights != self._heights:  # else the user may have moved a separator
            self._heights = heights
            resize(heights, heights.values(), Qt.Orientation.Vertical)

    def show(self, name: str) -> None:
        """Open a panel in place of the others in its group."""
        self.docks[name].show()
        not_null(self._window.layout()).activate()  # only then does Qt know the other tabs
        for other in self._window.tabifiedDockWidgets(self.docks[name]):
            other.hide()
        self.docks[name].raise_()

    def offer(self, name: str, is_needed: bool) -> None:
        """Open a panel of BELOW when it becomes needed. Close it afterwards, unless it was open."""
        dock = self.docks[name]
        if is_needed and name not in self._offered:
            self._offered[name] = dock.isHidden()
            dock.show()
        elif not is_needed and self._offered.pop(name, False):
            dock.hide()

    def _switch(self, name: str) -> None:
        """Close the panel if it is on screen, otherwise show it."""
        if is_seen(self.docks[name].widget()):
            self.docks[name].close()
        else:
            self.show(name)


def _share_height(docks: list[QDockWidget]) -> dict[QDockWidget, int]:
    """Return the height in px for each of a column of `docks`.

    From the top, each gets what its rows need, up to MOST. The lowest gets the rest.
    """
    heights = {dock: dock.minimumSizeHint().height() for dock in docks}
    total = sum(dock.height() for dock in docks)
    for dock in docks:
        panel = not_null(dock.widget())
        wanted = panel.sizeHint().height() + dock.height() - panel.height()
        wanted = total if dock is docks[-1] else min(wanted, int(MOST * total))
        heights[dock] += max(0, min(wanted - heights[dock], total - sum(heights.values())))
    return heights
