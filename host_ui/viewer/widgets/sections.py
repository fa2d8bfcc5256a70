"""The sections that hold the panels, and the tabs of Details."""

from collections.abc import Iterable

from PyQt6.QtCore import QSize, Qt, pyqtSignal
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


def _title_of(name: str) -> str:
    return TITLES.get(name, name.capitalize())


class Section(QFrame):
    """The `panel` with this `name`, below a `head` with its title and its `subtitle`."""

    def __init__(self, name: str, panel: QWidget) -> None:
        super().__init__()
        self.setObjectName("section")
        self.panel = panel
        title = QLabel(_title_of(name))
        title.setObjectName("title")
        self.subtitle = QLabel()
        self.subtitle.setObjectName("dim")
        self.subtitle.setSizePolicy(QSizePolicy.Policy.Ignored, QSizePolicy.Policy.Preferred)

        self.head = QWidget()
        head = QHBoxLayout(self.head)
        head.setContentsMargins(theme.MARGIN, theme.GAP, theme.MARGIN, 0)
        head.setSpacing(theme.GAP)
        head.addWidget(title)
        head.addWidget(self.subtitle, 1)

        layout = QVBoxLayout(self)
        layout.setContentsMargins(0, 0, 0, 4)
        layout.setSpacing(2)
        layout.addWidget(self.head)
        layout.addWidget(panel, 1)


class Tabs(QFrame):
    """One row of `buttons`, by the `names` of the panels. A click emits `chosen(name)`."""

    chosen = pyqtSignal(str)

    def __init__(self, names: Iterable[str]) -> None:
        super().__init__()
        self.setSizePolicy(QSizePolicy.Policy.Preferred, QSizePolicy.Policy.Fixed)
        self.buttons: dict[str, QToolButton] = {}
        row = QHBoxLayout(self)
        row.setContentsMargins(theme.GAP, 6, theme.GAP, 6)
        row.setSpacing(3)
        for name in names:
            button = QToolButton()
            button.setText(_title_of(name))
            button.setCheckable(True)
            button.setAutoExclusive(True)
            # In a narrow window, the labels are shortened.
            button.setMinimumWidth(1)
            button.setSizePolicy(QSizePolicy.Policy.Expanding, QSizePolicy.Policy.Fixed)
            button.clicked.connect(lambda _, name=name: self.chosen.emit(name))
            row.addWidget(button)
            self.buttons[name] = button
