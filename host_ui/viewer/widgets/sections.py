"""The sections of the column beside the nodes. Each shows one of its panels at a time."""

from PyQt6.QtCore import QSize, Qt
from PyQt6.QtWidgets import (
    QFrame,
    QHBoxLayout,
    QLabel,
    QScrollArea,
    QSizePolicy,
    QToolButton,
    QVBoxLayout,
    QWidget,
)

from raftnow.host_ui.viewer.widgets import theme
from raftnow.host_ui.viewer.widgets.qt import not_null

TITLES = {"logs": "Log"}  # Any other panel's title is its name.
SUBTITLES = {
    "store": "each node's copy",
    "output": "what the apps print",
}


class _Column(QVBoxLayout):
    def hasHeightForWidth(self) -> bool:
        return False  # Otherwise a scroll area scrolls before any panel shrinks.


def column(*widgets: QWidget | None) -> QWidget:
    """Stack `widgets` vertically, skipping any that is None."""
    stack = QWidget()
    layout = _Column(stack)
    layout.setContentsMargins(0, 0, 0, 0)
    layout.setSpacing(0)
    for widget in widgets:
        if widget is not None:
            layout.addWidget(widget)
    return stack


class Scroller(QScrollArea):
    """Gives `content` its width, and scrolls only if the content is too high.

    Its minimum height is that of the content, but at most `lines_max` lines of text.
    """

    def __init__(self, content: QWidget, lines_max: int = 0) -> None:
        super().__init__()
        self._lines_max = lines_max
        self.setWidget(content)
        self.setWidgetResizable(True)
        self.setFrameShape(QFrame.Shape.NoFrame)
        self.setFocusPolicy(Qt.FocusPolicy.NoFocus)
        self.setHorizontalScrollBarPolicy(Qt.ScrollBarPolicy.ScrollBarAlwaysOff)
        self.setSizePolicy(QSizePolicy.Policy.Preferred, QSizePolicy.Policy.Preferred)

    def sizeHint(self) -> QSize:
        return not_null(self.widget()).sizeHint()

    def minimumSizeHint(self) -> QSize:
        height_max = self._lines_max * self.fontMetrics().height()
        return QSize(200, min(not_null(self.widget()).minimumSizeHint().height(), height_max))


class Section(QFrame):
    """A title above one of `panels`, which is {name: widget}. With Details, it has tabs."""

    def __init__(self, panels: dict[str, QWidget]) -> None:
        super().__init__()
        self.setObjectName("section")
        self.panels = panels
        self.tabs: dict[str, QToolButton] = {}
        self._title = QLabel()
        self._title.setObjectName("title")
        self._subtitle = QLabel()
        self._subtitle.setObjectName("dim")
        self._subtitle.setSizePolicy(QSizePolicy.Policy.Ignored, QSizePolicy.Policy.Preferred)

        head = QHBoxLayout()
        head.setContentsMargins(theme.MARGIN, theme.GAP, theme.MARGIN, 0)
        head.setSpacing(theme.GAP)
        head.addWidget(self._title)
        head.addWidget(self._subtitle, 1)
        for name in panels if len(panels) > 1 else ():
            tab = QToolButton()
            tab.setText(TITLES.get(name, name.capitalize()))
            tab.setCheckable(True)
            tab.clicked.connect(lambda _, name=name: self.show_panel(name))
            head.addWidget(tab)
            self.tabs[name] = tab

        layout = QVBoxLayout(self)
        layout.setContentsMargins(0, 0, 0, 4)
        layout.setSpacing(2)
        layout.addLayout(head)
        for panel in panels.values():
            layout.addWidget(panel, 1)
        self.show_panel(next(iter(panels)))

    def show_panel(self, name: str) -> None:
        """Show the panel `name` in place of the others."""
        self._title.setText(TITLES.get(name, name.capitalize()))
        self._subtitle.setText(SUBTITLES.get(name, ""))
        for other, panel in self.panels.items():
            panel.setHidden(other != name)
        for other, tab in self.tabs.items():
            tab.setChecked(other == name)

    def show_details(self, on: bool) -> None:
        """Show or hide the tabs. Without them, the first panel is shown."""
        for tab in self.tabs.values():
            tab.setVisible(on)
        if not on:
            self.show_panel(next(iter(self.panels)))
