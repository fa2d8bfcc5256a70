"""The tables of the Nodes, Store and Log panels."""

from collections.abc import Callable, Collection, Sequence

from PyQt6.QtCore import QModelIndex, QRectF, QSize, Qt, pyqtSignal
from PyQt6.QtGui import QBrush, QFont, QFontMetrics, QPainter, QPen
from PyQt6.QtWidgets import (
    QAbstractItemView,
    QHeaderView,
    QStyledItemDelegate,
    QStyleOptionViewItem,
    QTableWidget,
    QTableWidgetItem,
)

from raftnow.host_ui.client.store_text import shorten
from raftnow.host_ui.model.log_table import APPENDED, LogCell, log_table
from raftnow.host_ui.model.model import Model
from raftnow.host_ui.model.node_state import DISTANT, ROLE_SIGNS, NodeState
from raftnow.host_ui.model.store_table import (
    NOTHING,
    UNKNOWN,
    Cell,
    Line,
    has_wide_columns,
    node_heads,
)
from raftnow.host_ui.viewer import theme
from raftnow.host_ui.viewer.qt import follow_end, not_null
from raftnow.host_ui.viewer.theme import look
from raftnow.raft.message import NOBODY

ENTRIES_MAX = 60  # Only the newest log entries are shown.
# An entry without a label is drawn as a square that is this many px wide.
MARK = 10


class Table(QTableWidget):
    """A read-only table of Cells.

    Emits `chosen(row, column)` when the user clicks a cell or presses Enter. Row -1 is the column
    header.
    """

    row_padding: float = 6  # px
    chosen = pyqtSignal(int, int)

    def __init__(
        self, name: str, widths: QHeaderView.ResizeMode = QHeaderView.ResizeMode.Stretch
    ) -> None:
        super().__init__()
        self._shown = None  # what `show_lines` drew last
        self.setAccessibleName(name)
        self.setShowGrid(False)
        self.setCornerButtonEnabled(False)
        self.setTabKeyNavigation(False)  # Tab goes to the next widget, not to the next cell.
        self.setEditTriggers(QAbstractItemView.EditTrigger.NoEditTriggers)
        self.setSelectionMode(QAbstractItemView.SelectionMode.NoSelection)
        self.setHorizontalScrollMode(QAbstractItemView.ScrollMode.ScrollPerPixel)
        self.setTextElideMode(Qt.TextElideMode.ElideNone)

        header = not_null(self.horizontalHeader())
        header.setTextElideMode(Qt.TextElideMode.ElideRight)  # Long node names are shortened.
        header.setSectionResizeMode(widths)
        not_null(self.verticalHeader()).setSectionResizeMode(QHeaderView.ResizeMode.Fixed)

        self.cellClicked.connect(self.chosen)
        self.cellActivated.connect(self.chosen)
        # A click on the header is reported as row -1.
        header.sectionClicked.connect(lambda column: self.chosen.emit(-1, column))

    def show_lines(self, heads: Sequence[str], lines: Sequence[Line]) -> bool:
        """Show `lines` under the column headers `heads`, and return whether anything changed."""
        # A new theme or font size needs a redraw too.
        shown = heads, lines, look.name, self.fontMetrics().height()
        if shown == self._shown:
            return False
        self._shown = shown

        if (self.rowCount(), self.columnCount()) != (len(lines), len(heads)):
            self.setRowCount(len(lines))
            self.setColumnCount(len(heads))
        self.setHorizontalHeaderLabels(heads)
        for row, line in enumerate(lines):
            head = QTableWidgetItem(line.head + "  ")
            head.setToolTip(theme.plain(line.tip))
            head.setTextAlignment(Qt.AlignmentFlag.AlignRight | Qt.AlignmentFlag.AlignVCenter)
            self.setVerticalHeaderItem(row, head)
            for column, cell in enumerate(line.cells):
                self.setItem(row, column, self._item(cell))

        # Make every column at least as wide as the widest cell.
        widths = map(self.sizeHintForColumn, range(len(heads)))
        not_null(self.horizontalHeader()).setMinimumSectionSize(max(widths, default=0))
        row_height = self.fontMetrics().height() + round(self.row_padding)
        not_null(self.verticalHeader()).setDefaultSectionSize(row_height)
        self.updateGeometry()
        return True

    def _item(self, cell: Cell) -> QTableWidgetItem:
        item = QTableWidgetItem(cell.text)
        item.setToolTip(theme.plain(cell.tip))
        item.setTextAlignment(Qt.AlignmentFlag.AlignCenter)
        item.setForeground(QBrush(theme.colour(cell.colour)))
        item.setBackground(QBrush(theme.colour(cell.ground)))
        return item

    def minimumSizeHint(self) -> QSize:
        """Return Qt's minimum size, capped at the size that fits all rows."""
        return super().minimumSizeHint().boundedTo(self.sizeHint())

    def sizeHint(self) -> QSize:
        """Return a size that fits all rows."""
        rows = not_null(self.verticalHeader()).defaultSectionSize() * self.rowCount()
        header = not_null(self.horizontalHeader()).sizeHint().height()
        return QSize(500, rows + header + theme.GAP)


class LogTable(Table):
    """The Log panel: a row of entries for each node, which scrolls with the newest entry.

    Attributes:
        cells: The entries, by row and column. See `log_table` for `shows`.
    """

    def __init__(self, shows: Collection[str] = ()) -> None:
        super().__init__("logs of the nodes", QHeaderView.ResizeMode.Fixed)
        self._shows = shows
        self.cells: list[list[LogCell | None]] = []
        is_lesson = bool(shows)
        self.row_padding = self.fontMetrics().height() * (2.6 if is_lesson else 1.3)
        self.setItemDelegate(_EntryPainter(self))
        follow_end(not_null(self.horizontalScrollBar()))
        not_null(self.horizontalHeader()).setTextElideMode(Qt.TextElideMode.ElideNone)

    def small_font(self) -> QFont:
        font = QFont(self.font())
        font.setPointSizeF(0.8 * font.pointSizeF())
        return font

    def refresh(self, model: Model) -> None:
        """Show the logs of `model`."""
        indexes, logs = log_table(model, ENTRIES_MAX, self._shows)
        self.cells = list(logs.values())
        lines = []
        for head, log in zip(node_heads(model), self.cells, strict=True):
            cells = [Cell(entry.text, entry.tip) if entry else Cell("") for entry in log]
            lines.append(Line(head, "", cells))

        has_changed = self.show_lines([str(index) for index in indexes], lines)
        if has_changed:
            # Fit each column to its header and its widest entry.
            not_null(self.horizontalHeader()).setMinimumSectionSize(MARK)
            for column, index in enumerate(indexes):
                entries = {entry for log in self.cells if (entry := log[column])}
                header_width = self.fontMetrics().horizontalAdvance(f"{index}  ")
                self.setColumnWidth(column, max([header_width, *map(self._width, entries)]))

    def _width(self, entry: LogCell) -> int:
        """Return the width of `entry` in px, which does not depend on its state."""
        # Measure the entry as if it were committed, because that is its widest state.
        text = f"{entry.text} ✓" if entry.text else ""
        note = entry.note.replace(entry.state, "committed")
        if text and not note:
            note = "committed"

        text_px = self.fontMetrics().horizontalAdvance(text)
        note_px = QFontMetrics(self.small_font()).horizontalAdvance(note)
        padding_px = 16
        return max(text_px, note_px) + padding_px

    def sizeHintForColumn(self, column: int) -> int:
        return 0  # `refresh` sets the widths of the columns.

    def sizeHint(self) -> QSize:
        # Leave space for the scroll bar, which appears when the log becomes long.
        bar = not_null(self.horizontalScrollBar())
        return super().sizeHint() + QSize(0, bar.sizeHint().height())


class _EntryPainter(QStyledItemDelegate):
    def __init__(self, table: LogTable) -> None:
        super().__init__(table)
        self._table = table

    def paint(
        self, painter: QPainter | None, option: QStyleOptionViewItem, index: QModelIndex
    ) -> None:
        entry = self._table.cells[index.row()][index.column()]
        painter = not_null(painter)
        if entry is None:
            return

        box = QRectF(option.rect).adjusted(2.5, 2.5, -2.5, -2.5)
        if not entry.text:
            # An entry without text is drawn as a small square, which is larger if it has a note.
            side = min(box.width(), 2 * MARK) if entry.note else MARK
            box = QRectF(box.center().x() - side / 2, box.center().y() - side / 2, side, side)

        painter.save()
        painter.setRenderHint(QPainter.RenderHint.Antialiasing)
        self._paint_box(painter, entry, box)
        box.setLeft(max(0, box.left()))  # The oldest entry in view may be partly scrolled out.
        self._paint_texts(painter, entry, box, option.fontMetrics.height())
        painter.restore()

    def _paint_box(self, painter: QPainter, entry: LogCell, box: QRectF) -> None:
        """Draw a filled box for a committed entry, and a dotted outline for any other."""
        if entry.is_committed:
            ground = theme.colour(f"{entry.colour}_ground")
            painter.setPen(QPen(ground))
        else:
            ground = theme.colour("panel")
            line = theme.colour(entry.colour if entry.state == APPENDED else "bad")
            painter.setPen(QPen(line, 2, Qt.PenStyle.DotLine))
        painter.setBrush(ground)
        painter.drawRoundedRect(box, 4, 4)

    def _paint_texts(self, painter: QPainter, entry: LogCell, box: QRectF, line_px: int) -> None:
        """Draw the entry's text above its note. If only one of the two exists, centre it."""
        note_down_px = 0.45 * line_px if entry.text and entry.note else 0.0
        text_up_px = 0.85 * note_down_px
        text = f"{entry.text} {entry.sign}".strip()
        painter.setPen(theme.colour("text"))
        _draw_elided(painter, box.translated(0, -text_up_px), text, self._table.font())
        _draw_elided(painter, box.translated(0, note_down_px), entry.note, self._table.small_font())


def _draw_elided(painter: QPainter, box: QRectF, text: str, font: QFont) -> None:
    painter.setFont(font)
    text = painter.fontMetrics().elidedText(text, Qt.TextElideMode.ElideLeft, int(box.width()))
    painter.drawText(box, Qt.AlignmentFlag.AlignCenter, text)


# Nodes.


def _role_text(node: NodeState) -> str | None:
    """Return a label such as "♛ leader" or "✕ crashed", or None if the role is unknown."""
    if node.is_off:
        return f"✕ {node.role_name}"  # Here, the role name is "crashed" or "removed".
    if node.silent:
        return DISTANT if node.is_distant else "✕ silent"
    if node.role_name is None:
        return None
    return f"{ROLE_SIGNS[node.role_name]} {node.role_name}"


def _loss_text(node: NodeState) -> str:
    """Return the percentage of the node's frames that this host has missed."""
    sent = node.frames + node.missed
    percent = 100 * node.missed / max(1, sent)
    return f"{percent:.0f}"


def _flash_years(node: NodeState) -> int | None:
    """Return the estimated flash lifetime, or None if the node reports no estimate."""
    # 0 means that there were too few erases for an estimate, or that it exceeds 1000 years.
    if not node.wear or node.wear["years"] == 0:
        return None
    return node.wear["years"]


def _uptime_text(node: NodeState) -> str | None:
    if node.uptime_s is None:
        return None
    minutes, seconds = divmod(node.uptime_s, 60)
    hours, minutes = divmod(minutes, 60)
    return f"{hours}:{minutes:02}:{seconds:02}"


def _lowest_free(node: NodeState) -> str | int | None:
    return f"⚠ {node.lowest_free_kb}" if node.is_low_on_memory else node.lowest_free_kb


def _app_text(node: NodeState) -> str | None:
    """Return the progress of an upload, or else the app's error, or else the app's name."""
    if node.percent is not None:
        return f"next: {node.percent} %"
    if node.app_error:
        return node.app_error
    return NOTHING if node.app == "" else node.app


_Read = Callable[[NodeState], object]
# Each fact is (label, tooltip, a function that reads the value from a NodeState).
FACTS = (
    (
        "role",
        "leader: accepts all writes and replicates them. follower: replicates the leader's log."
        "\npre-candidate: has no contact with a leader. candidate: requests votes.",
        _role_text,
    ),
    (
        "term",
        "Each election starts a new term. A term has at most one leader.",
        lambda node: node.term,
    ),
    (
        "voted for",
        "A node has one vote in each term, and saves it on flash.",
        lambda node: NOTHING if node.vote == NOBODY else node.vote,
    ),
    ("last entry", "The index of the last entry in the node's log.", lambda node: node.last_index),
    (
        "on flash",
        "Entries up to this index are durable: they survive a power cut.",
        lambda node: node.durable_index,
    ),
    (
        "committed",
        "Entries up to this index are stored on a majority, and will never change.",
        lambda node: node.commit_index,
    ),
    (
        "applied",
        "Entries up to this index have been applied to the node's store.",
        lambda node: node.applied_index,
    ),
    (
        "signal, dBm",
        "Signal strength of the leader at this node: -40 dBm is very good, -85 dBm very weak.",
        lambda node: node.leader_rssi,
    ),
    ("lost, %", "The share of the node's frames that did not reach this host.", _loss_text),
    (
        "free heap, KB",
        "The memory that the node's app may still allocate. Simulated nodes cannot tell.",
        lambda node: node.free_kb,
    ),
    (
        "lowest, KB",
        "The lowest free heap with this app. An app that needs more than is free is stopped.",
        _lowest_free,
    ),
    (
        "flash, years",
        "Estimated flash lifetime at the current write rate."
        "\nThere is no estimate while the node has written very little since it started.",
        _flash_years,
    ),
    ("uptime", "Time since the node started, h:mm:ss.", _uptime_text),
    (
        "app",
        "The node's app, its error, or the transfer progress of the next app.",
        _app_text,
    ),
)


def nodes_table(model: Model) -> list[Line]:
    """Return the rows of the Nodes panel: one per entry of FACTS, with a column per node."""
    nodes = [model.nodes[node_id] for node_id in model.node_ids()]
    lines = []
    for name, tip, read in FACTS:
        cells = [_fact_cell(model, node, tip, read) for node in nodes]
        lines.append(Line(name, tip, cells))
    return lines


def _fact_cell(model: Model, node: NodeState, tip: str, read: _Read) -> Cell:
    """Return the cell for `read(node)`, with its text shortened to fit the column."""
    value = read(node)
    text = UNKNOWN if value is None else str(value)
    is_role_row = read is _role_text
    if is_role_row:
        if not has_wide_columns(model):
            text = text[0]  # A narrow column shows only the role's sign.
        short = text.replace("pre-candidate", "pre-cand.")
    else:
        short = shorten(text, 12)
    if short != text:
        tip = text  # The tooltip shows what did not fit.
    return Cell(short, tip, "dim" if node.silent else "text")
