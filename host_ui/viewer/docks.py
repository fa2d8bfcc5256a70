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

# This is the version of the default layout. Increment it when you change the layout.
LAYOUT = 6
BOTTOM = Qt.DockWidgetArea.BottomDockWidgetArea
RIGHT = Qt.DockWidgetArea.RightDockWidgetArea
# These are the groups of panels on the right, from top to bottom. In each group, one panel is open
# at a time.
GROUPS = (("store",), ("logs", "nodes"), ("events", "plot", "frames"))
# These panels are open in the default layout.
AT_FIRST = ("store", "logs", "events")
# The panels on the right are this many px wide.
WIDTH = 620
# `LESSON_WIDTH` replaces `WIDTH` in a lesson.
LESSON_WIDTH = 740
# These panels lie below the nodes. Each maps to its height in px.
BELOW = {"timeline": 200, "output": 130}
HEIGHT_SHARE_MAX = 0.55  # A panel that has others below it takes at most this share of the height.


def is_on_screen(widget: QWidget) -> bool:
    """Return whether any part of `widget` is on screen.

    `isVisible` alone is not enough, because it is also true for a tab in the background.
    """
    return widget.isVisible() and not widget.visibleRegion().isEmpty()


def column(*widgets: QWidget | None, stretched: QWidget | None = None) -> QWidget:
    """Stack `widgets` vertically, skipping any that is None.

    Any spare height goes to `stretched`. If that is None, a gap is left at the bottom.
    """
    stack = QWidget()
    layout = QVBoxLayout(stack)
    layout.setContentsMargins(0, 0, 0, 0)
    layout.setSpacing(0)
    for widget in widgets:
        if widget is not None:
            stretch = 1 if widget is stretched else 0
            layout.addWidget(widget, stretch)
    if stretched is None:
        layout.addStretch(1)
    return stack


class Docks:
    """The dock widgets of a main window.

    Args:
        window: The main window.
        panels: Maps each name in PANELS to its widget, or to None if the window lacks it.
        preferences: Where the layout is saved.
        shows: `Lesson.shows`, or empty. A lesson opens only its own panels, and saves no layout.
    """

    def __init__(
        self,
        window: QMainWindow,
        panels: dict[str, QWidget | None],
        preferences: Preferences,
        shows: Collection[str],
    ) -> None:
        self._window = window
        if shows:
            # A lesson opens the panels for its topics, and ignores the user's saved layout.
            panel_of = {"store": "store", "log": "logs"}
            self._preferences = Preferences()
            self._default_panels = [panel_of[topic] for topic in shows if topic in panel_of]
            self._width = LESSON_WIDTH
        else:
            self._preferences = preferences
            self._default_panels = AT_FIRST
            self._width = WIDTH

        self._titles: dict[str, QLabel] = {}
        self.docks = {}
        # This maps the name of each panel to the action that toggles it.
        self.actions = {}
        self.buttons = []  # the same actions as buttons
        # These panels have already been given their default size.
        self._fitted = set()
        # This maps each panel shown by `offer` to whether `offer` should close it again.
        self._offered: dict[str, bool] = {}
        # This maps each dock to the height that it was last given.
        self._heights = {}

        window.setCorner(Qt.Corner.BottomRightCorner, RIGHT)
        window.setTabPosition(RIGHT, QTabWidget.TabPosition.North)
        for name, title, key in PANELS:
            panel = panels[name]
            if panel is not None:
                self._add_dock(name, title, panel)
                self._add_toggle(name, title, key)
        self.reset()

    def _add_dock(self, name: str, title: str, panel: QWidget) -> None:
        title_bar = QLabel()
        title_bar.setObjectName("title")
        self._titles[name] = title_bar

        dock = QDockWidget(title, self._window)
        dock.setTitleBarWidget(title_bar)
        dock.setObjectName(name)  # Qt restores the layout by object names.
        dock.setWidget(panel)
        self.docks[name] = dock

    def _add_toggle(self, name: str, title: str, key: str) -> None:
        """Add the action and the button that show or hide a panel."""
        action = QAction(title, self._window)
        action.setCheckable(True)
        action.triggered.connect(lambda _: self._toggle(name))
        action.setShortcut(key)
        action.setToolTip(f"Show or hide the {title} panel ({key})")
        self._window.addAction(action)
        self.actions[name] = action

        button = QToolButton()
        button.setDefaultAction(action)
        self.buttons.append(button)

    def reset(self) -> None:
        """Restore the default layout."""
        for dock in self.docks.values():
            dock.setFloating(False)
            dock.hide()

        for name in BELOW:
            if name in self.docks:
                self._window.addDockWidget(BOTTOM, self.docks[name], Qt.Orientation.Vertical)
        # The panels of a group are tabs in one place on the right.
        for group in GROUPS:
            first, *others = (self.docks[name] for name in group)
            self._window.addDockWidget(RIGHT, first)
            for other in others:
                self._window.addDockWidget(RIGHT, other)
                self._window.tabifyDockWidget(first, other)
            first.setVisible(group[0] in self._default_panels)

        # Forget the sizes, so that the next `fit` sets them again.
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
            # The open panels keep their saved sizes, instead of getting the default ones.
            self._fitted = {name for name, dock in self.docks.items() if not dock.isHidden()}
        else:
            self.reset()

    def save(self) -> None:
        """Save the layout, without the panels that have opened by themselves."""
        for name in list(self._offered):
            self.offer(name, is_needed=False)
        self._preferences.put("layout", self._window.saveState(LAYOUT).data().hex())
        self._preferences.put("geometry", self._window.saveGeometry().data().hex())

    def fit(self) -> None:
        """Update the panels' titles. Resize the open panels to fit their rows."""
        visible = [name for name, dock in self.docks.items() if is_on_screen(dock.widget())]
        for name, action in self.actions.items():
            action.setChecked(name in visible)
            subtitle = theme.dimmed(SUBTITLES.get(name, ""))
            self._titles[name].setText(f"<big><b>{action.text()}</b></big> &nbsp;{subtitle}")

        self._size_new_panels(visible)
        self._fit_heights(visible)

    def _size_new_panels(self, visible: list[str]) -> None:
        """Set each panel to its default size when it is on screen for the first time."""
        resize = self._window.resizeDocks
        is_first_sizing = not self._fitted
        for name in set(visible) - self._fitted:
            if name in BELOW:
                resize([self.docks[name]], [BELOW[name]], Qt.Orientation.Vertical)
            elif is_first_sizing:
                # The panels on the right share one width, so it is set only at the start.
                resize([self.docks[name]], [self._width], Qt.Orientation.Horizontal)
        self._fitted.update(visible)

    def _fit_heights(self, visible: list[str]) -> None:
        """Divide the height of the right column among its panels."""
        docked = [self.docks[name] for name in visible if not self.docks[name].isFloating()]
        right = [dock for dock in docked if self._window.dockWidgetArea(dock) == RIGHT]
        heights = _share_height(sorted(right, key=QDockWidget.y))
        # Resize only if `heights` has changed, because the user may have dragged a separator.
        if heights != self._heights:
            self._heights = heights
            self._window.resizeDocks(heights, heights.values(), Qt.Orientation.Vertical)

    def show(self, name: str) -> None:
        """Open a panel in place of the others in its group."""
        self.docks[name].show()
        # Qt knows a dock's other tabs only after the layout has been activated.
        not_null(self._window.layout()).activate()
        for other in self._window.tabifiedDockWidgets(self.docks[name]):
            other.hide()
        self.docks[name].raise_()

    def offer(self, name: str, is_needed: bool) -> None:
        """Open a bottom panel when it becomes needed, and close it when the need ends.

        A panel that the user had already opened stays open.
        """
        dock = self.docks[name]
        was_needed = name in self._offered
        if is_needed and not was_needed:
            was_closed = dock.isHidden()
            self._offered[name] = was_closed
            dock.show()
        elif not is_needed and was_needed:
            was_closed = self._offered.pop(name)
            if was_closed:
                dock.hide()

    def _toggle(self, name: str) -> None:
        """Close the panel if it is on screen, otherwise show it."""
        if is_on_screen(self.docks[name].widget()):
            self.docks[name].close()
        else:
            self.show(name)


def _share_height(docks: list[QDockWidget]) -> dict[QDockWidget, int]:
    """Return the height in px for each of `docks`, which form a column.

    From the top down, each dock gets the height that its rows need, but at most the share
    HEIGHT_SHARE_MAX of the column. The lowest dock gets the rest.
    """
    # Each dock starts at its minimum height, and then grows into the height that is spare.
    heights = {dock: dock.minimumSizeHint().height() for dock in docks}
    total = sum(dock.height() for dock in docks)
    for dock in docks:
        panel = not_null(dock.widget())
        title_height = dock.height() - panel.height()
        if dock is docks[-1]:
            wanted = total  # The lowest dock asks for everything, and so gets all that is spare.
        else:
            needed = title_height + panel.sizeHint().height()
            wanted = min(needed, int(HEIGHT_SHARE_MAX * total))
        missing = wanted - heights[dock]
        spare = total - sum(heights.values())
        heights[dock] += max(0, min(missing, spare))
    return heights
