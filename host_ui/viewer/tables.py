"""The tables of the Nodes, Store and Logs panels."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from PyQt6.QtCore import QSize, Qt, pyqtSignal
from PyQt6.QtGui import QBrush, QColor, QFont
from PyQt6.QtWidgets import QAbstractItemView, QHeaderView, QTableWidget, QTableWidgetItem

from raftnow.firmware.store.text import format_text
from raftnow.host_ui.client.printing import printable
from raftnow.host_ui.client.store_text import Key, key_text, shortened, value_text
from raftnow.host_ui.model.log_table import COMMITTED, SUPERSEDED, LogCell, log_table
from raftnow.host_ui.model.model import Model
from raftnow.host_ui.model.node_state import CRASHED, DISTANT, ROLE_SIGNS, NodeState, Store
from raftnow.host_ui.viewer import theme
from raftnow.host_ui.viewer.qt import not_null
from raftnow.host_ui.viewer.theme import look
from raftnow.raft.message import NOBODY

FRESH_MS = 1500  # how long a changed value is highlighted
WORDS_MAX = 6  # with more nodes, columns are narrow and show symbols instead of words
ENTRIES_MAX = 60  # only the newest log entries are shown
UNKNOWN = "·"  # not known
NOTHING = "–"  # known to be empty
LETTERS_MAX = 9  # longer strings are truncated; the tooltip shows them in full


@dataclass(frozen=True, slots=True)
class Cell:
    """A table cell.

    Attributes:
        text: The displayed text.
        tip: The tooltip.
        colour: The text colour, a name in theme.COLOURS.
        ground: The background: such a name, a Raft term for that term's colour, or "" for none.
        is_underlined: Whether the text is underlined.
    """

    text: str
    tip: str = ""
    colour: str = "text"
    ground: str | int = ""
    is_underlined: bool = False


@dataclass(frozen=True, slots=True)
class Line:
    """A table row: its header, the header's tooltip, and its cells."""

    head: str
    tip: str
    cells: Sequence[Cell]


class Table(QTableWidget):
    """A read-only table of Cells.

    Emits `chosen(row, column)` when the user clicks a cell or presses Enter. Row -1 is the column
    header.
    """

    ROW_PADDING = 6  # px
    chosen = pyqtSignal(int, int)

    def __init__(
        self, name: str, widths: QHeaderView.ResizeMode = QHeaderView.ResizeMode.Stretch
    ) -> None:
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
        not_null(self.horizontalHeader()).setTextElideMode(Qt.TextElideMode.ElideRight)  # names
        not_null(self.horizontalHeader()).setSectionResizeMode(widths)
        not_null(self.verticalHeader()).setSectionResizeMode(QHeaderView.ResizeMode.Fixed)
        self.cellClicked.connect(self.chosen)
        self.cellActivated.connect(self.chosen)
        not_null(self.horizontalHeader()).sectionClicked.connect(
            lambda at: self.chosen.emit(-1, at)
        )

    def show_lines(self, heads: Sequence[str], lines: Sequence[Line]) -> bool:
        """Show `lines` under the column headers `heads`, and return whether anything changed."""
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
        high = self.fontMetrics().height() + self.ROW_PADDING
        not_null(self.verticalHeader()).setDefaultSectionSize(high)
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

    def minimumSizeHint(self) -> QSize:
        return super().minimumSizeHint().boundedTo(self.sizeHint())

    def sizeHint(self) -> QSize:
        """Return a size that fits all rows."""
        rows = not_null(self.verticalHeader()).defaultSectionSize() * self.rowCount()
        header = not_null(self.horizontalHeader()).sizeHint().height()
        return QSize(500, max(1, rows + header))  # at 0 px, it would not be seen and never filled


class LogTable(Table):
    """The Logs panel: a row of entries for each node, which scrolls with the newest entry.

    In a lesson, where writing to flash takes no time, entries are not underlined.
    """

    ROW_PADDING = 12

    def __init__(self, is_lesson: bool = False) -> None:
        super().__init__("logs of the nodes", QHeaderView.ResizeMode.Fixed)
        self._underlines = not is_lesson
        self.setObjectName("logs")
        self.setShowGrid(True)

    def refresh(self, model: Model) -> None:
        """Show the logs of `model`."""
        indexes, lines = of_logs(model, self._underlines)
        if self.show_lines(indexes, lines):
            wide = self.fontMetrics().horizontalAdvance(max(["(00)", *indexes], key=len))
            not_null(self.horizontalHeader()).setDefaultSectionSize(wide + theme.MARGIN)
            self.scrollToItem(self.item(0, self.columnCount() - 1))

    def sizeHint(self) -> QSize:
        bar = not_null(self.horizontalScrollBar())  # appears when the log becomes long
        return super().sizeHint() + QSize(0, bar.sizeHint().height())


def heads(model: Model) -> list[str]:
    """Return the column headers, one per node."""
    nodes, leader = model.node_ids(), model.leader()
    if len(nodes) > WORDS_MAX:
        return [str(node) for node in nodes]
    return [f"{'♛ ' if node == leader else ''}{model.label(node)}" for node in nodes]


# Nodes.


def _role(node: NodeState) -> str | None:
    if node.is_off:
        return f"✕ {CRASHED}"
    if node.silent:
        return DISTANT if node.is_distant else "✕ silent"
    return node.role_name and f"{ROLE_SIGNS[node.role_name]} {node.role_name}"


def _loss(node: NodeState) -> str:
    return f"{100 * node.missed / max(1, node.frames + node.missed):.0f}"


def _flash(node: NodeState) -> str | None:
    return str(node.wear["years"] or "1000+") if node.wear else None


def _up(node: NodeState) -> str | None:
    if node.uptime_s is None:
        return None
    minutes, seconds = divmod(node.uptime_s, 60)
    return f"{minutes // 60}:{minutes % 60:02}:{seconds:02}"


def _lowest_free(node: NodeState) -> str | int | None:
    return "⚠ %d" % node.lowest_free_kb if node.is_low_on_memory else node.lowest_free_kb


def _app(node: NodeState) -> str | None:
    if node.percent is not None:
        return f"next: {node.percent} %"
    return node.app_error or (NOTHING if node.app == "" else node.app)


_Read = Callable[[NodeState], object]
# (label, tooltip, function that reads it from a NodeState)
FACTS = (
    (
        "role",
        "leader: accepts all writes and replicates them. follower: replicates the leader's log."
        "\npre-candidate: has no contact with a leader. candidate: requests votes.",
        _role,
    ),
    ("term", "Each election starts a new term. A term has at most one leader.", lambda b: b.term),
    (
        "voted for",
        "A node has one vote in each term, and saves it on flash.",
        lambda b: NOTHING if b.vote == NOBODY else b.vote,
    ),
    ("last entry", "The index of the last entry in the node's log.", lambda b: b.last_index),
    (
        "on flash",
        "Entries up to this index are durable: they survive a power cut.",
        lambda b: b.durable_index,
    ),
    (
        "committed",
        "Entries up to this index are stored on a majority, and will never change.",
        lambda b: b.commit_index,
    ),
    (
        "applied",
        "Entries up to this index have been applied to the node's store.",
        lambda b: b.applied_index,
    ),
    (
        "signal, dBm",
        "Signal strength of the leader at this node: -40 dBm is very good, -85 dBm very weak.",
        lambda b: b.leader_rssi,
    ),
    ("lost, %", "The share of the node's frames that did not reach this host.", _loss),
    (
        "free heap, KB",
        "The memory that the node's app may still allocate. Simulated nodes cannot tell.",
        lambda b: b.free_kb,
    ),
    (
        "lowest, KB",
        "Its lowest value with this app. An app that needs more than is free is stopped.",
        _lowest_free,
    ),
    ("flash, years", "Estimated flash lifetime at the current write rate.", _flash),
    ("uptime", "Time since the node started, h:mm:ss.", _up),
    (
        "app",
        "The node's app, its error, or the transfer progress of the next app.",
        _app,
    ),
)
LESSON_FACTS = FACTS[:3]


def of_nodes(model: Model, facts: Sequence[tuple[str, str, _Read]] = FACTS) -> list[Line]:
    """Return the rows of the Nodes panel: one per entry of `facts`, with a column per node."""
    return [
        Line(name, tip, [_fact(model, model.nodes[n], tip, read) for n in model.node_ids()])
        for name, tip, read in facts
    ]


def _fact(model: Model, node: NodeState, tip: str, read: _Read) -> Cell:
    value = read(node)
    text = UNKNOWN if value is None else str(value)
    if read is _role and len(model.nodes) > WORDS_MAX:
        text = text[0]
    short = text.replace("pre-candidate", "pre-cand.") if read is _role else shortened(text, 12)
    return Cell(short, tip if short == text else text, "dim" if node.silent else "text")


# Stores.

_NO_STORE = Cell(UNKNOWN, "this node has not sent its store yet", "dim", "field")


def of_stores(model: Model, now_ms: float) -> list[Line]:
    """Return the rows of the Store panel: one per key, then one per lock; a column per node.

    A value that differs from the most up-to-date store is marked by a symbol and a colour.
    """
    newest = model.newest_store()
    keys, owners, ttls = model.keys(), model.ephemeral_owners(), model.ttls()
    stores = [node.store for node in model.nodes.values() if node.store]
    locks = sorted({name for store in stores for name in store.lock_holders})
    if newest is None or not keys and not locks:
        why = "The store is empty." if newest else "No node has sent its store yet."
        return [Line("no values", why, [Cell(UNKNOWN, why, "dim")] * len(model.nodes))]
    lines = []
    for key in keys:
        cells = [_held(model, model.nodes[node], key, newest, now_ms) for node in model.node_ids()]
        name, tip = shortened(printable(str(key))), f"{key_text(key)}; click to change"
        if key in owners:
            owner = model.label(owners[key])
            name += f" (owner: {owner})"
            tip = f"{key_text(key)} is ephemeral: it disappears when {owner} or its app stops"
        if key in ttls:
            name += f" (ttl: {ttls[key]})"
            tip = f"{key_text(key)} is deleted {ttls[key]} after it was last written"
        lines.append(Line(name, tip, cells))
    for lock in locks:
        cells = [_holder(model, model.nodes[node], lock) for node in model.node_ids()]
        tip = "The holder of this lock, according to each node."
        lines.append(Line(f"lock {shortened(printable(lock))}", tip, cells))
    return lines


def _holder(model: Model, node: NodeState, lock: str) -> Cell:
    if node.store is None:
        return _NO_STORE
    holder = node.store.lock_holders.get(lock)
    text, tip = NOTHING, "free"
    if holder is not None:
        tip = f"held by {model.label(holder)}"
        is_wide = len(model.nodes) <= WORDS_MAX
        text = shortened(model.label(holder), LETTERS_MAX) if is_wide else str(holder)
    tip, ground = f"{tip}, after entry {node.store.index}", "field"
    if not node.outdated and holder != model.lock_holders().get(lock):
        text, ground = f"≠ {text}", "differs"
    return Cell(text, tip, "dim" if node.silent or node.outdated else "text", ground)


def _held(model: Model, node: NodeState, key: Key, newest: Store, now_ms: float) -> Cell:
    if node.store is None:
        return _NO_STORE
    value = node.store.values.get(key)
    text = NOTHING if value is None else printable(format_text(value))
    tip = f"{value_text(value)}, after entry {node.store.index}"
    if not isinstance(value, int):
        text = shortened(text, LETTERS_MAX if len(model.nodes) <= WORDS_MAX else LETTERS_MAX // 2)
    ground = "fresh" if now_ms - node.changed_ms.get(key, -FRESH_MS) < FRESH_MS else "field"
    if model.differs(node.node_id, key, newest):
        text, ground = f"≠ {text}", "differs"
        latest = value_text(newest.values.get(key))
        tip += f"; the newest store, after {newest.index}, has {latest}"
    return Cell(text, tip, "dim" if node.silent or node.outdated else "text", ground)


# Logs, as in Figure 6 of the Raft paper.


def of_logs(model: Model, underlines: bool = True) -> tuple[list[str], list[Line]]:
    """Return the Logs panel's column headers (log indexes) and rows (one per node).

    A cell shows the entry's term, on that term's colour: in brackets if not yet committed, with ✕
    if superseded by another entry, and, with `underlines`, underlined if it is on flash.
    """
    indexes, logs = log_table(model, ENTRIES_MAX)
    tip = "The term of each entry. (In brackets): not committed yet. ✕: replaced."
    tip += "\nUnderlined: on flash." * underlines
    lines = [
        Line(head, tip, [_entry(entry, underlines) for entry in log])
        for head, log in zip(heads(model), logs.values(), strict=True)
    ]
    return [str(index) for index in indexes], lines


def _entry(entry: LogCell | None, underlines: bool) -> Cell:
    if entry is None:
        return Cell("")
    term, state, is_durable, tip = entry
    text = {COMMITTED: "%d", SUPERSEDED: "%d ✕"}.get(state, "(%d)") % term
    return Cell(text, tip, "text", term, is_durable and underlines)
