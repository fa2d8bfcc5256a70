"""The Events and Frames panels, both filterable lists."""

import time
from collections.abc import Callable, Sequence
from html import escape
from typing import Any

from PyQt6.QtCore import QAbstractListModel, QModelIndex, Qt, pyqtSignal
from PyQt6.QtGui import QBrush
from PyQt6.QtWidgets import (
    QLabel,
    QLineEdit,
    QListView,
    QSplitter,
    QTextEdit,
    QVBoxLayout,
    QWidget,
)

from raftnow.host_ui.client.client import ReceivedFrame
from raftnow.host_ui.model import frames
from raftnow.host_ui.model.active_faults import event_text
from raftnow.host_ui.model.events import FIELDS, Event
from raftnow.host_ui.model.filter import Filter, FilterError
from raftnow.host_ui.model.model import Model
from raftnow.host_ui.model.style import EVENT_SIGNS
from raftnow.host_ui.model.timeline import History
from raftnow.host_ui.viewer import theme
from raftnow.host_ui.viewer.qt import follow_end, not_null

SEARCH_S = 0.005  # time budget for the frame search in each refresh
# After a click, the search may take this long. The UI is blocked meanwhile.
AT_ONCE_S = 0.2
# A result of the frame search is (the frame's item number in the history, the frame).
_Found = tuple[int, ReceivedFrame]
NO_PARENT = QModelIndex()


def clock_time(wall_ms: float, with_ms: bool = True) -> str:
    """Format a Unix time in ms as local time of day, with or without its milliseconds."""
    seconds, ms = divmod(int(wall_ms), 1000)
    text = time.strftime("%H:%M:%S", time.localtime(seconds))
    return f"{text}.{ms:03}" if with_ms else text


class _Rows(QAbstractListModel):
    """A list model with one line of text for each item in `rows`."""

    def __init__(self, text: Callable, colour: Callable) -> None:
        super().__init__()
        self._text = text
        self._colour = colour
        self.rows = []

    def rowCount(self, parent: QModelIndex = NO_PARENT) -> int:
        # With a valid `parent`, Qt asks for the children of a row. A list's rows have none.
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
            return QBrush(theme.colour(self._colour(row)))
        return None


class FilteredList(QWidget):
    """A list, newest row last, with a filter field above it.

    Emits `chosen(row)` when the user clicks a row or presses Enter.

    Args:
        name: The accessible name.
        example: An example filter, for the placeholder text.
        names: The field names that a filter may use.
        text: Returns the text of a row.
        colour: Returns the colour of a row, as a name in style.THEMES.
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
        self.setAttribute(Qt.WidgetAttribute.WA_StyledBackground)
        self._names = names
        self.filter = Filter("", names)

        # Build the filter's input line, and the label for its syntax errors.
        self.line = QLineEdit()
        self.line.setPlaceholderText(f"Filter, for example: {example}")
        self.line.setToolTip("You can filter by: " + ", ".join(names))
        self.line.setClearButtonEnabled(True)
        self.line.setAccessibleName(f"Filter for {name}")
        self.line.textChanged.connect(self._set_filter)
        self.error_label = QLabel()
        self.error_label.setWordWrap(True)
        self.error_label.hide()

        # Build the list.
        self.model = _Rows(text, colour)
        self.view = QListView()
        self.view.setModel(self.model)
        self.view.setUniformItemSizes(True)
        # Let the list shrink to two lines, to leave more room for the tables.
        self.view.setMinimumHeight(2 * self.fontMetrics().height())
        self.view.setAccessibleName(name)
        follow_end(not_null(self.view.verticalScrollBar()))
        self.view.setHorizontalScrollBarPolicy(Qt.ScrollBarPolicy.ScrollBarAlwaysOff)
        for signal in (self.view.clicked, self.view.activated):
            signal.connect(lambda index: self.chosen.emit(self.model.rows[index.row()]))

        layout = QVBoxLayout(self)
        layout.setContentsMargins(theme.GAP, 0, theme.GAP, theme.GAP)
        for widget in (self.line, self.error_label, self.view):
            layout.addWidget(widget)

    def _set_filter(self, text: str) -> None:
        """Use `text` as the filter. If it is invalid, show the error and keep the old filter."""
        problem = ""
        try:
            self.filter = Filter(text, self._names)
        except FilterError as error:
            problem = str(error)
        self.error_label.setText(theme.plain(problem))
        self.error_label.setVisible(bool(problem))

    def show_rows(self, rows: list) -> None:
        """Show `rows`, preserving the selection. Scroll to the end, unless the user scrolled up."""
        model = self.model
        view = self.view
        old_rows = self.model.rows
        if rows == old_rows:
            return

        # Remember the selected row and, if the user has scrolled up, the first visible row.
        bar = not_null(view.verticalScrollBar())
        selected_index = view.currentIndex().row()
        top_index = bar.value()
        is_scrolled_up = top_index < min(bar.maximum(), len(old_rows))
        top_row = old_rows[top_index] if is_scrolled_up else None
        selected_row = old_rows[selected_index] if 0 <= selected_index < len(old_rows) else None

        model.beginResetModel()
        model.rows = rows
        model.endResetModel()

        # Restore the selection and the scroll position, if those rows still exist.
        if selected_row in rows:
            view.setCurrentIndex(model.index(rows.index(selected_row)))
        view.scrollToBottom()
        if top_row in rows:
            bar.setValue(rows.index(top_row))


class Events(FilteredList):
    """The Events panel. `wall_ms` is the offset from model time to Unix time, in ms."""

    def __init__(self, model: Model, wall_ms: float) -> None:
        self._has_details = False

        def text(event: Event) -> str:
            at = clock_time(event.at_ms + wall_ms, with_ms=self._has_details)
            sign, _ = EVENT_SIGNS[event.kind]
            return f"{at}  {sign}  {event_text(model, event)}"

        def colour(event: Event) -> str:
            _, name = EVENT_SIGNS[event.kind]
            return name

        super().__init__("events", "type:election node:4", FIELDS, text, colour)

    def show_details(self, on: bool) -> None:
        """Show or hide the filter, the milliseconds, and the events that only an expert needs."""
        self._has_details = on
        self.line.clear()
        self.line.setVisible(on)
        self.show_rows([])  # This makes the next `refresh` redraw all rows in the new format.

    def refresh(self, model: Model) -> None:
        """Show the events of `model`."""
        events = (event for event in model.events if self._has_details or not event.is_detail)
        self.show_rows([event for event in events if self.filter.matches(event.text, event.field)])


class Frames(QSplitter):
    """The Frames panel: the frames up to the displayed time, and the selected frame's fields."""

    def __init__(self, history: History) -> None:
        super().__init__(Qt.Orientation.Vertical)
        self._history = history
        wall_ms = history.wall_ms

        def text(record: _Found) -> str:
            _, received = record
            return f"{clock_time(received.at_ms + wall_ms)}  {frames.format_frame(received)}"

        def colour(record: _Found) -> str:
            _, received = record
            if received.reason:  # The frame was dropped.
                return "bad"
            return "dim" if received.ours else "text"

        example = "type:vote node:4 term>3"
        self.list = FilteredList("frames", example, frames.NAMES, text, colour)
        not_null(self.list.view.selectionModel()).currentChanged.connect(self._show_fields)
        self._search = frames.Search(history, self.list.filter)

        self.fields = QTextEdit()
        self.fields.setReadOnly(True)
        self.fields.setAccessibleName("frame fields")
        # This is the frame whose fields are shown.
        self.received = None

        self.addWidget(self.list)
        self.addWidget(self.fields)
        self.setSizes([1000, 1500])  # Only the ratio of these sizes matters.
        self.fields.hide()  # The fields appear when a frame is selected.

    def refresh(self, number: int, seconds: float = SEARCH_S) -> None:
        """Show the matching frames up to history item `number`.

        The search stops after `seconds`, and resumes in the next call.
        """
        if self._search.filter is not self.list.filter:  # The filter has been edited.
            self._search = frames.Search(self._history, self.list.filter)
        deadline_s = time.perf_counter() + seconds
        self._search.go(number, lambda: time.perf_counter() < deadline_s)
        oldest_first = self._search.found[::-1]
        self.list.show_rows(oldest_first)

    def show_only(self, text: str, number: int) -> None:
        """Apply the filter `text` up to history item `number`, and select a matching frame.

        The oldest match found within AT_ONCE_S is selected.
        """
        self.list.line.setText(text)
        self.refresh(number, AT_ONCE_S)
        if self.list.model.rows:
            self.list.view.setCurrentIndex(self.list.model.index(0))

    def _show_fields(self, index: QModelIndex) -> None:
        if not index.isValid():
            return
        _, self.received = self.list.model.rows[index.row()]
        rows = "".join(
            f"<tr><td align='right'>{name}</td><td><b>{escape(value)}</b></td>"
            f"<td>{escape(meaning)}</td></tr>"
            for name, value, meaning in frames.explain_fields(self.received)
        )
        self.fields.setHtml(f"<table cellpadding='3'>{rows}</table>")
        self.fields.show()
