"""The tables of the boards, their databases and their logs."""

from collections.abc import Sequence
from dataclasses import dataclass

from PyQt6.QtCore import QSize, Qt, pyqtSignal
from PyQt6.QtGui import QBrush, QColor, QFont
from PyQt6.QtWidgets import (
    QAbstractItemView,
    QHeaderView,
    QTableWidget,
    QTableWidgetItem,
)

from raftnow.host_ui.client.database import entry_text, place_text, shortened, value_text
from raftnow.host_ui.client.printing import printable
from raftnow.host_ui.model.board_state import ROLE_SIGNS, BoardState
from raftnow.host_ui.model.model import Model
from raftnow.host_ui.window import theme
from raftnow.host_ui.window.qt import not_null
from raftnow.host_ui.window.theme import look
from raftnow.raft.message import NOBODY

FRESH_MS = 1500  # how long a changed value is highlighted
WORDS_MAX = 6  # with more boards, columns are narrow, and show signs instead of words
ENTRIES_MAX = 60  # of a log: only the newest are shown
UNKNOWN = "·"  # not known
NOTHING = "–"  # known to be empty
LETTERS_MAX = 9  # of a text; its tooltip shows all


@dataclass(frozen=True, slots=True)
class Cell:
    """`colour`: a name in theme.COLOURS. `ground`: the background, such a name or a term."""

    text: str
    tip: str = ""
    colour: str = "text"
    ground: str | int = ""
    is_underlined: bool = False


@dataclass(frozen=True, slots=True)
class Line:
    """A row of the table. `tip`: the tooltip of its head."""

    head: str
    tip: str
    cells: Sequence[Cell]


class Table(QTableWidget):
    """A table of Cells. The signal `chosen(row, column)` is sent when the user clicks a cell, or
    presses Enter. Row -1: the head of the column."""

    chosen = pyqtSignal(int, int)

    def __init__(self, name: str, widths=QHeaderView.ResizeMode.Stretch):
        super().__init__()
        self._shown = None
        self.setAccessibleName(name)
        self.setShowGrid(False)
        self.setCornerButtonEnabled(False)
        self.setTabKeyNavigation(False)  # Tab goes to the next widget, not to the next cell
        self.setEditTriggers(QAbstractItemView.EditTrigger.NoEditTriggers)
        self.setSelectionMode(QAbstractItemView.SelectionMode.NoSelection)
        self.setHorizontalScrollMode(QAbstractItemView.ScrollMode.ScrollPerPixel)
        self.setTextElideMode(Qt.TextElideMode.ElideNone)
        not_null(self.horizontalHeader()).setSectionResizeMode(widths)
        not_null(self.verticalHeader()).setSectionResizeMode(QHeaderView.ResizeMode.Fixed)
        self.cellClicked.connect(self.chosen)
        self.cellActivated.connect(self.chosen)
        not_null(self.horizontalHeader()).sectionClicked.connect(
            lambda at: self.chosen.emit(-1, at)
        )

    def show_lines(self, heads: Sequence[str], lines: Sequence[Line]) -> bool:
        """Show `lines` below `heads`. True if something has changed."""
        shown = heads, lines, look.name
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
        widths = map(self.sizeHintForColumn, range(len(heads)))
        not_null(self.horizontalHeader()).setMinimumSectionSize(max(widths, default=0))
        not_null(self.verticalHeader()).setDefaultSectionSize(self.fontMetrics().height() + 6)
        self.updateGeometry()
        return True

    def _item(self, cell: Cell) -> QTableWidgetItem:
        item = QTableWidgetItem(cell.text)
        item.setToolTip(theme.plain(cell.tip))
        item.setTextAlignment(Qt.AlignmentFlag.AlignCenter)
        item.setForeground(QBrush(QColor(getattr(look, cell.colour))))
        if isinstance(cell.ground, int):
            item.setBackground(QBrush(look.term(cell.ground)))
        elif cell.ground:
            item.setBackground(QBrush(QColor(getattr(look, cell.ground))))
        if cell.is_underlined:
            font = QFont(self.font())
            font.setUnderline(True)
            item.setFont(font)
        return item

    def sizeHint(self) -> QSize:
        """High enough for all rows."""
        rows = not_null(self.verticalHeader()).defaultSectionSize() * self.rowCount()
        return QSize(500, rows + not_null(self.horizontalHeader()).sizeHint().height())


def heads(model: Model) -> list[str]:
    """The heads of the columns, one for each board."""
    nodes, leader = model.nodes(), model.leader()
    if len(nodes) > WORDS_MAX:
        return [str(node) for node in nodes]
    return [f"{'♛ ' if node == leader else ''}board {node}" for node in nodes]


# Boards.


def _role(board: BoardState) -> str | None:
    if board.silent:
        return "✕ silent"
    return board.role_name and f"{ROLE_SIGNS[board.role_name]} {board.role_name}"


def _loss(board: BoardState) -> str:
    return f"{100 * board.missed / max(1, board.frames + board.missed):.0f}"


def _flash(board: BoardState) -> str | None:
    return str(board.wear["years"] or "1000+") if board.wear else None


def _up(board: BoardState) -> str | None:
    if board.uptime_s is None:
        return None
    minutes, seconds = divmod(board.uptime_s, 60)
    return f"{minutes // 60}:{minutes % 60:02}:{seconds:02}"


def _program(board: BoardState) -> str | None:
    if board.percent is not None:
        return f"next: {board.percent} %"
    return board.complaint or (NOTHING if board.program == "" else board.program)


# (label, tooltip, function that reads it from a BoardState)
FACTS = (
    (
        "role",
        "leader: gets all changes, and sends them to the others. follower: copies the leader's"
        " log.\npre-candidate: hears no leader. candidate: asks for votes.",
        _role,
    ),
    ("term", "Each election begins a new term. A term has at most one leader.", lambda b: b.term),
    (
        "voted for",
        "A board has one vote in each term, and saves it on flash.",
        lambda b: NOTHING if b.vote == NOBODY else b.vote,
    ),
    ("last entry", "The number of the last entry in the board's log.", lambda b: b.last_index),
    (
        "on flash",
        "The entries up to this one are on flash, and survive a power cut.",
        lambda b: b.durable_index,
    ),
    (
        "committed",
        "A majority has the entries up to this one. They never change again.",
        lambda b: b.commit_index,
    ),
    (
        "applied",
        "The entries up to this one are in the board's database.",
        lambda b: b.applied_index,
    ),
    (
        "signal, dBm",
        "How well the board receives the leader: -40 dBm is very good, -85 dBm is very weak.",
        lambda b: b.leader_rssi,
    ),
    ("lost, %", "How many of the board's frames did not reach this PC.", _loss),
    ("memory, KiB", "Free memory of the board.", lambda b: b.heap and b.heap // 1024),
    ("flash, years", "How long the flash will last if the board writes as much as now.", _flash),
    ("running for", "Time since the board started, h:mm:ss.", _up),
    (
        "program",
        "The program on the board, or its error, or how much of the next program has arrived.",
        _program,
    ),
)


def of_boards(model: Model) -> list[Line]:
    """A row for each fact, a column for each board."""
    return [
        Line(name, tip, [_fact(model, model.boards[n], tip, read) for n in model.nodes()])
        for name, tip, read in FACTS
    ]


def _fact(model, board, tip, read) -> Cell:
    value = read(board)
    text = UNKNOWN if value is None else str(value)
    if read is _role and len(model.boards) > WORDS_MAX:
        text = text[0]
    short = text if read is _role else shortened(text, 12)
    return Cell(short, tip if short == text else text, "dim" if board.silent else "text")


# Databases.


def of_databases(model: Model, now_ms: float) -> list[Line]:
    """A row for each place, a column for each board. A value that differs from the newest database
    has a sign and a colour."""
    newest = model.reference()
    places = model.places()
    if not places:
        why = "The database is empty." if newest else "No board has sent its database yet."
        return [Line("no values", why, [Cell(UNKNOWN, why, "dim")] * len(model.boards))]
    lines = []
    for place in places:
        cells = [_held(model, model.boards[node], place, newest, now_ms) for node in model.nodes()]
        name = shortened(printable(str(place)))
        lines.append(Line(name, f"{place_text(place)}; click to change", cells))
    return lines


def _held(model, board, place, newest, now_ms) -> Cell:
    if board.database is None:
        return Cell(UNKNOWN, "this board has not sent its database yet", "dim", "field")
    value = board.database.get(place)
    text = NOTHING if value is None else printable(str(value))
    tip = f"{value_text(value)}, after entry {board.values_index}"
    if not isinstance(value, int):
        text = shortened(text, LETTERS_MAX if len(model.boards) <= WORDS_MAX else LETTERS_MAX // 2)
    ground = "fresh" if now_ms - board.changed_ms.get(place, -FRESH_MS) < FRESH_MS else "field"
    if model.differs(board.node, place, newest[1]):
        text, ground = f"≠ {text}", "differs"
        tip += f"; the newest database, after {newest[0]}, has {value_text(newest[1].get(place))}"
    return Cell(text, tip, "dim" if board.silent or board.outdated else "text", ground)


# Logs, as in Figure 6 of the Raft paper.


def of_logs(model: Model) -> tuple[list[str], list[Line]]:
    """(the indexes, a row for each board with the term of each entry). A background colour means
    committed, brackets not yet committed, ✕ replaced by another entry, underlined on flash."""
    logs = [board.log for board in model.boards.values() if board.log]
    last = max((log.last for log in logs), default=0)
    first = max(1, min((max(log.first, 1) for log in logs), default=1), last - ENTRIES_MAX + 1)
    indexes = range(first, last + 1)
    tip = "The term of each entry. Coloured: committed. (In brackets): not yet. ✕: replaced."
    tip += "\nUnderlined: on flash."
    names = [f"♛ {n}" if n == model.leader() else str(n) for n in model.nodes()]
    lines = [
        Line(name, tip, [_entry(model, model.boards[node], index) for index in indexes])
        for name, node in zip(names, model.nodes(), strict=True)
    ]
    return [str(index) for index in indexes], lines


def _entry(model, board, index) -> Cell:
    if board.log is None or not max(1, board.log.first) <= index <= board.log.last:
        return Cell("")
    term = board.log.term_at(index)
    entry = model.entry(index, term)
    what = f"entry {index} of term {term}" + (f": {entry_text(*entry)}" if entry else "")
    on_flash = board.durable_index is not None and index <= board.durable_index
    if model.is_committed(index, term):
        return Cell(str(term), f"{what}\ncommitted", "text", term, on_flash)
    if model.is_overruled(index, term):
        return Cell(f"{term} ✕", f"{what}\nanother entry is committed here", "bad", "", on_flash)
    return Cell(f"({term})", f"{what}\nnot committed yet", "text", "", on_flash)
