"""The Frames panel: a table of the frames up to the displayed time, and one frame's fields."""

import time
from html import escape

from PyQt6.QtCore import QModelIndex, Qt
from PyQt6.QtWidgets import QHeaderView, QPushButton, QSplitter, QTableView, QTextEdit

from raftnow.client.observer.timeline import frames
from raftnow.client.protocol.client import ReceivedFrame
from raftnow.host_ui.presentation.player import Player
from raftnow.host_ui.viewer.panels.filtered_list import FilteredList, Rows
from raftnow.host_ui.viewer.widgets import theme
from raftnow.host_ui.viewer.widgets.qt import not_null
from raftnow.raft.wire.framing import FRAME_MAX

SEARCH_S = 0.01  # time budget for the search in each repaint
# After a click, the search may take this long. The UI is blocked meanwhile.
AT_ONCE_S = 0.2
# {a column's title: its widest usual text}. The last one also gets any spare width.
COLUMNS = {
    "time": "00:00:00.000",
    "from": "client 000",
    "to": "client 000",
    "type": "RequestPreVote",
    "term": "0000",
    f"bytes/{FRAME_MAX}": "",
    "summary": "x = 0 · 00 after 00 of term 0, commit 00",
}
type _Found = tuple[int, ReceivedFrame]  # with its item number in the timeline


class Frames(QSplitter):
    """Shows the newest frames that match the filter. A selected frame's fields appear beside them.

    The table holds still while a frame is selected, or the user has scrolled up.

    Attributes:
        received: The frame whose fields are shown.
    """

    def __init__(self, player: Player) -> None:
        super().__init__(Qt.Orientation.Horizontal)
        self._player = player
        self._fitted_px = 0
        self._has_all = False  # whether the table has the result of a finished search
        self.received = None

        view = self._view = QTableView()
        view.setObjectName("frames")
        view.setShowGrid(False)
        view.setWordWrap(False)
        view.setHorizontalScrollMode(QTableView.ScrollMode.ScrollPerPixel)
        view.setTabKeyNavigation(False)
        view.setSelectionBehavior(QTableView.SelectionBehavior.SelectRows)
        view.setSelectionMode(QTableView.SelectionMode.SingleSelection)
        not_null(view.verticalHeader()).hide()
        not_null(view.verticalHeader()).setSectionResizeMode(QHeaderView.ResizeMode.Fixed)
        header = not_null(view.horizontalHeader())
        header.setStretchLastSection(True)
        header.setHighlightSections(False)
        header.setDefaultAlignment(Qt.AlignmentFlag.AlignLeft)

        rows = Rows(list(COLUMNS), self._texts, lambda row: frames.format_frame(row[1]), _colour)
        self.list = FilteredList("frames", "type:vote node:4 term>3", frames.NAMES, rows, view)
        not_null(view.selectionModel()).currentChanged.connect(self._show_fields)
        self._search = frames.Search(player.timeline, self.list.filter)

        self.follow_button = QPushButton("Follow again")
        self.follow_button.setFocusPolicy(Qt.FocusPolicy.TabFocus)
        self.follow_button.clicked.connect(self._follow)
        self.follow_button.hide()
        self.list.top_row.addWidget(self.follow_button)
        self.list.line.textChanged.connect(self._follow)

        self.fields = QTextEdit()
        self.fields.setReadOnly(True)
        self.fields.setAccessibleName("frame fields")
        self.addWidget(self.list)
        self.addWidget(self.fields)
        self.setSizes([6000, 4000])  # Only the ratio of these sizes matters.
        self.fields.hide()

    @property
    def is_searching(self) -> bool:
        return self.isVisible() and not self._search.is_done

    def _texts(self, row: _Found) -> list[str]:
        _, received = row
        return [self._player.time_text(received.at_ms, True), *frames.columns_of(received)]

    def search(self, seconds: float = SEARCH_S) -> None:
        """Search for up to `seconds`, from where the last call has stopped."""
        timeline = self._player.timeline  # In free play, a fork replaces it.
        if self._search.filter is not self.list.filter or self._search.timeline is not timeline:
            self._search = frames.Search(timeline, self.list.filter)
        deadline_s = time.perf_counter() + seconds
        self._search.go(self._player.number, lambda: time.perf_counter() < deadline_s)

    def refresh(self, seconds: float = SEARCH_S / 2) -> None:
        """Search for up to `seconds`, and show what has been found so far."""
        self.search(seconds)
        self._fit_to_font()
        rows = self.list.model.rows
        bar = not_null(self._view.verticalScrollBar())
        is_held = bool(rows) and (self.received is not None or bar.value() < bar.maximum())
        self.follow_button.setVisible(is_held)
        if not is_held or not self._has_all or rows[-1][0] > self._player.number:
            self._has_all = self._search.is_done
            self.list.show_rows(self._search.found[::-1])
            self.list.show_status(self._status() if self.list.filter else "")

    def _status(self) -> str:
        search = self._search
        count = len(search.found)
        if not search.is_done:
            return f"searching… {search.share:.0%}"
        return f"the newest {count}" if count == search.most else f"{count or 'none'} found"

    def _fit_to_font(self) -> None:
        """Size the rows and columns, once for each font. Measuring the cells would be slow."""
        metrics = self._view.fontMetrics()
        if metrics.height() == self._fitted_px:
            return
        self._fitted_px = metrics.height()
        rows = not_null(self._view.verticalHeader())
        rows.setMinimumSectionSize(1)
        rows.setDefaultSectionSize(metrics.height() + 4)
        for column, texts in enumerate(COLUMNS.items()):
            self._view.setColumnWidth(
                column, max(map(metrics.horizontalAdvance, texts)) + theme.GAP
            )

    def show_only(self, text: str) -> None:
        """Apply the filter `text`, and select the oldest match that is found within AT_ONCE_S."""
        self.list.line.setText(text)
        self.refresh(AT_ONCE_S)
        if self.list.model.rows:
            self._view.setCurrentIndex(self.list.model.index(0, 0))

    def _show_fields(self, index: QModelIndex) -> None:
        if not index.isValid():
            return
        _, received = self.list.model.rows[index.row()]
        if received is self.received:
            return  # Each refresh selects the row again, which must not scroll the fields.
        self.received = received
        rows = "".join(
            f"<tr><td align='right'><nobr>{name}</nobr></td>"
            f"<td><b>{escape(value)}</b> &nbsp;<i>{escape(meaning)}</i></td></tr>"
            for name, value, meaning in frames.explain_fields(self.received)
        )
        self.fields.setHtml(f"<table cellpadding='2'>{rows}</table>")
        self.fields.show()

    def _follow(self) -> None:
        not_null(self._view.selectionModel()).clear()
        self.received = None
        self._has_all = False
        self.fields.hide()
        self._view.scrollToBottom()


def _colour(row: _Found) -> str:
    _, received = row
    if received.reason:  # The frame was dropped.
        return "bad"
    return "dim" if received.ours else "text"
