"""The Events and Frames panels, both filterable lists, and the status line."""

import time
from collections.abc import Callable, Sequence
from html import escape
from typing import Any

from PyQt6.QtCore import QAbstractListModel, QModelIndex, Qt, pyqtSignal
from PyQt6.QtGui import QBrush, QColor
from PyQt6.QtWidgets import (
    QLabel,
    QLineEdit,
    QListView,
    QSizePolicy,
    QSplitter,
    QTextEdit,
    QVBoxLayout,
    QWidget,
)

from raftnow.host_ui.client.client import ReceivedFrame
from raftnow.host_ui.model import frames
from raftnow.host_ui.model.events import (
    ALARM,
    BACK,
    COMMIT,
    ELECTION,
    FAILURE,
    NOTE,
    REBOOT,
    ROLE,
    SILENT,
    Event,
)
from raftnow.host_ui.model.filter import Filter, FilterError
from raftnow.host_ui.model.model import Model
from raftnow.host_ui.model.timeline import History
from raftnow.host_ui.viewer import theme
from raftnow.host_ui.viewer.qt import not_null
from raftnow.host_ui.viewer.theme import look

SEARCH_S = 0.005  # time budget for the frame search in each refresh
AT_ONCE_S = 0.2  # time budget after a click; the UI blocks meanwhile
NEWS_MS = 1500  # how long an important event stays in the status bar
_Found = tuple[int, ReceivedFrame]  # an item number of the history, and its frame
NO_PARENT = QModelIndex()
# Event kind -> (symbol, colour), in increasing order of importance.
KINDS = {
    BACK: ("●", "good"),
    COMMIT: ("✓", "text"),
    NOTE: ("✎", "text"),
    REBOOT: ("↻", "warn"),
    ELECTION: ("▲", "warn"),
    SILENT: ("✕", "bad"),
    FAILURE: ("!", "bad"),
    ROLE: ("♛", "text"),
    ALARM: ("⚠", "bad"),
}


def clock_time(wall_ms: float) -> str:
    """Format a Unix time in ms as local time of day."""
    seconds, ms = divmod(int(wall_ms), 1000)
    return time.strftime("%H:%M:%S", time.localtime(seconds)) + f".{ms:03}"


def news(model: Model, now_ms: float) -> Event | None:
    """Return the event for the status bar: the most important recent one, else the latest."""
    recent = [event for event in model.events if now_ms - event.at_ms < NEWS_MS]
    recent = recent or list(model.events)[-1:]
    weights = list(KINDS)
    return max(reversed(recent), key=lambda event: weights.index(event.kind), default=None)


class News(QLabel):
    """The status line: one event, on up to two lines. See Events for `wall_ms`."""

    def __init__(self, wall_ms: float) -> None:
        super().__init__()
        self._wall_ms = wall_ms
        self.setTextFormat(Qt.TextFormat.PlainText)
        self.setIndent(theme.GAP)
        # A long text must not make the window wider.
        self.setSizePolicy(QSizePolicy.Policy.Ignored, QSizePolicy.Policy.Preferred)

    def refresh(self, model: Model, now_ms: float) -> None:
        """Show the news of `model`. Words that do not fit are left to the tooltip."""
        text, event = "Nothing has happened yet.", news(model, now_ms)
        if event is not None:
            at = clock_time(event.at_ms + self._wall_ms)[:-4]
            text = f"{at}  {KINDS[event.kind][0]} {event.text}"
        self.setToolTip(theme.plain(text))
        letters, lines = self.fontMetrics(), [""]
        for word in text.split(" "):
            is_full = letters.horizontalAdvance(f"{lines[-1]}{word} …") > self.width() - theme.GAP
            if is_full and len(lines) == 2:
                lines[-1] += "…"
                break
            if is_full:
                lines.append("")
            lines[-1] += word + " "
        self.setMinimumHeight(2 * letters.lineSpacing())
        self.setText("\n".join(line.rstrip() for line in lines))


class _Rows(QAbstractListModel):
    """A list model with one line of text for each item in `rows`."""

    def __init__(self, text: Callable, colour: Callable) -> None:
        super().__init__()
        self._text = text
        self._colour = colour
        self.rows = []

    def rowCount(self, parent: QModelIndex = NO_PARENT) -> int:
        return 0 if parent.isValid() else len(self.rows)

    def data(
        self, index: QModelIndex, role: int = Qt.ItemDataRole.DisplayRole
    ) -> str | QBrush | None:
        row = self.rows[index.row()]
        if role == Qt.ItemDataRole.DisplayRole:
            return self._text(row)
        if role == Qt.ItemDataRole.ToolTipRole:
            return theme.plain(self._text(row))
        if role == Qt.ItemDataRole.ForegroundRole:
            return QBrush(QColor(getattr(look, self._colour(row))))
        return None


class FilteredList(QWidget):
    """A list, newest row first, with a filter field above it.

    Emits `chosen(row)` when the user clicks a row or presses Enter.

    Args:
        name: The accessible name.
        example: An example filter, for the placeholder text.
        names: The field names that a filter may use.
        text: Returns the text of a row.
        colour: Returns the colour of a row, as a name in theme.COLOURS.
    """

    chosen = pyqtSignal(object)

    def __init__(
        self,
        name: str,
        example: str,
        names: Sequence[str],
        text: Callable[[Any], str],
        colour: Callable[[Any], str],
    ) -> None:
        super().__init__()
        self._names = names
        self.filter = Filter("", names)
        self.line = QLineEdit()
        self.line.setPlaceholderText(f"Filter, for example: {example}")
        self.line.setToolTip("You can filter by: " + ", ".join(names))
        self.line.setClearButtonEnabled(True)
        self.line.setAccessibleName(f"Filter for {name}")
        self.line.textChanged.connect(self._take)
        self.wrong = QLabel()
        self.wrong.setWordWrap(True)
        self.wrong.hide()
        self.model = _Rows(text, colour)
        self.view = QListView()
        self.view.setModel(self.model)
        self.view.setUniformItemSizes(True)
        self.view.setMinimumHeight(20)  # tables get their height first
        self.view.setAccessibleName(name)
        for signal in (self.view.clicked, self.view.activated):
            signal.connect(lambda index: self.chosen.emit(self.model.rows[index.row()]))
        layout = QVBoxLayout(self)
        layout.setContentsMargins(theme.GAP, 0, theme.GAP, theme.GAP)
        for one in (self.line, self.wrong, self.view):
            layout.addWidget(one)

    def _take(self, text: str) -> None:
        wrong = ""
        try:
            self.filter = Filter(text, self._names)
        except FilterError as error:
            wrong = str(error)
        self.wrong.setText(theme.plain(wrong))
        self.wrong.setVisible(bool(wrong))

    def show_rows(self, rows: list) -> None:
        """Show `rows`, preserving the selection and the scroll position."""
        model, view, before = self.model, self.view, self.model.rows
        if rows == before:
            return
        bar, row = not_null(view.verticalScrollBar()), view.currentIndex().row()
        above = bar.value()
        top = before[above] if 0 < above < len(before) else None
        current = before[row] if 0 <= row < len(before) else None
        model.beginResetModel()
        model.rows = rows
        model.endResetModel()
        if current in rows:
            view.setCurrentIndex(model.index(rows.index(current)))
        bar.setValue(rows.index(top) if top in rows else 0)


class Events(FilteredList):
    """The Events panel. `wall_ms` is the offset from model time to Unix time, in ms."""

    def __init__(self, wall_ms: float) -> None:
        def text(event: Event) -> str:
            return f"{clock_time(event.at_ms + wall_ms)}  {KINDS[event.kind][0]}  {event.text}"

        names = ("type", "node")
        colour = lambda event: KINDS[event.kind][1]  # noqa: E731
        super().__init__("events", "type:election node:4", names, text, colour)

    def refresh(self, model: Model) -> None:
        """Show the events of `model`."""

        def wanted(event: Event) -> bool:
            return self.filter.matches(event.text, {"type": event.kind, "node": event.node}.get)

        self.show_rows([event for event in reversed(model.events) if wanted(event)])


class Frames(QSplitter):
    """The Frames panel: the frames up to the displayed time, and the selected frame's fields."""

    def __init__(self, history: History) -> None:
        super().__init__(Qt.Orientation.Vertical)
        self._history = history
        wall_ms = history.wall_ms

        def text(record: _Found) -> str:
            return f"{clock_time(record[1].at_ms + wall_ms)}  {frames.line(record[1])}"

        def colour(record: _Found) -> str:
            return "bad" if record[1].reason else "dim" if record[1].ours else "text"

        example = "type:vote node:4 term>3"
        self.list = FilteredList("frames", example, frames.NAMES, text, colour)
        self.list.chosen.connect(self._show_fields)
        not_null(self.list.view.selectionModel()).currentChanged.connect(self._moved)
        self._search = frames.Search(history, self.list.filter)
        self._searched = self.list.filter
        self.fields = QTextEdit()
        self.fields.setReadOnly(True)
        self.fields.setAccessibleName("frame fields")
        self.received = None  # the frame whose fields are shown
        self.addWidget(self.list)
        self.addWidget(self.fields)
        self.setSizes([1000, 1500])  # a ratio
        self.fields.hide()  # until a frame is selected

    def refresh(self, number: int) -> None:
        """Show the frames up to history item `number`. A long search resumes in the next call."""
        self._find(number, SEARCH_S)

    def _find(self, number: int, seconds: float) -> None:
        if self._searched is not self.list.filter:
            self._searched = self.list.filter
            self._search = frames.Search(self._history, self._searched)
        until = time.perf_counter() + seconds
        self._search.go(number, lambda: time.perf_counter() < until)
        self.list.show_rows(list(self._search.found))

    def show_only(self, text: str, number: int) -> None:
        """Apply the filter `text` up to history item `number`, and select a matching frame.

        The oldest match found within AT_ONCE_S is selected.
        """
        self.list.line.setText(text)
        self._find(number, AT_ONCE_S)
        if self.list.model.rows:
            last = self.list.model.index(len(self.list.model.rows) - 1)
            self.list.view.setCurrentIndex(last)

    def _moved(self, index: QModelIndex, _before: QModelIndex) -> None:
        if index.isValid():
            self._show_fields(self.list.model.rows[index.row()])

    def _show_fields(self, record: _Found) -> None:
        self.received = record[1]
        rows = "".join(
            f"<tr><td align='right'>{name}</td><td><b>{escape(value)}</b></td>"
            f"<td>{escape(meaning)}</td></tr>"
            for name, value, meaning in frames.explained(self.received)
        )
        self.fields.setHtml(f"<table cellpadding='3'>{rows}</table>")
        self.fields.show()
