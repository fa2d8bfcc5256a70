"""The Log panel: each node's newest entries, a line at the commit index, and a count of copies."""

from collections.abc import Collection, Iterator
from typing import NamedTuple

from PyQt6.QtCore import QPointF, QRectF, QSize, pyqtSignal
from PyQt6.QtGui import QMouseEvent, QPainter

from raftnow.host_ui.model.presentation.log_table import (
    COMMITTED,
    STORED,
    SUPERSEDED,
    LogCell,
    log_table,
)
from raftnow.host_ui.model.presentation.scene import Scene
from raftnow.host_ui.model.presentation.store_table import head_colour
from raftnow.host_ui.model.state.model import Model
from raftnow.host_ui.viewer.widgets import theme
from raftnow.host_ui.viewer.widgets.drawing import (
    CENTRE,
    DOT_PITCH,
    RIGHT,
    Canvas,
    draw_box,
    draw_count,
    draw_line,
    draw_text,
    faded,
    pen_of,
    text_width,
)

ENTRIES_MAX = 12
GAP = 4
NAME_LETTERS_MAX = 12


class _Column(NamedTuple):
    """A column and its cells. `index` is None for the one with all earlier entries."""

    index: int | None
    left: float
    width: float
    cells: list[LogCell | None]


class LogView(Canvas):
    """Shows as many entries as fit. Emits `chosen(index)` when the user clicks one.

    In a lesson, `shows` is `Lesson.shows`, and the cells grow to fill the panel.

    Attributes:
        table: What is shown.
        highlighted: The indexes that a lesson names.
    """

    chosen = pyqtSignal(int)

    def __init__(self, shows: Collection[str] = ()) -> None:
        super().__init__()
        self._shows = shows
        self.table = log_table(Model(), 0)
        self.highlighted: frozenset[int] = frozenset()
        self._heads: list[tuple[str, str]] = []  # the name and colour of each row
        self._shown: tuple = ()
        self.setMouseTracking(True)
        self.setAccessibleName("logs of the nodes")
        self.setAccessibleDescription("The Events and Nodes panels show the same as text")

    def refresh(self, model: Model, scene: Scene) -> None:
        """Show the logs of `model`."""
        rows_before = len(self._heads)
        self._heads = [(node.title, head_colour(node)) for node in scene.nodes.values()]
        self.table = log_table(model, ENTRIES_MAX, self._shows)
        # A lesson shows all its entries, however narrow they get.
        while not self._shows and len(self.table.indexes) > 1 and self._overflow() > 0:
            self.table = log_table(model, self._fitting_count(), self._shows)

        shown = self.table, self._heads, self.highlighted, theme.look.name
        if shown != self._shown:
            self._shown = shown
            self.update()
        if len(self._heads) != rows_before:
            self.updateGeometry()

    # Geometry.

    @property
    def _px(self) -> float:
        """The size of the font."""
        own_px = self.fontInfo().pixelSize()
        return max(own_px, min(self._row_height / 3.4, 1.5 * own_px)) if self._shows else own_px

    @property
    def _margin(self) -> float:
        """The height of the header, and of the footer."""
        return 1.7 * self.fontInfo().pixelSize()

    @property
    def _row_height(self) -> float:
        height = (self.height() - 2 * self._margin) / max(1, len(self._heads))
        return min(height, (6.5 if self._shows else 2.4) * self.fontInfo().pixelSize())

    def _height_for(self, row_ems: float) -> int:
        return round(2 * self._margin + len(self._heads) * row_ems * self.fontInfo().pixelSize())

    def sizeHint(self) -> QSize:
        return QSize(300, self._height_for(2.4 if len(self._heads) <= 6 else 1.8))

    def minimumSizeHint(self) -> QSize:
        return QSize(200, self._height_for(2.5 if self._shows else 1.35))

    @property
    def _left(self) -> float:
        widths = [text_width(name[:NAME_LETTERS_MAX], self._px) for name, _ in self._heads]
        return theme.MARGIN + max(widths, default=0) + 10

    def _wanted_widths(self) -> Iterator[tuple[int | None, float, list[LogCell | None]]]:
        """Yield (index, width, cells) of each column."""
        table = self.table
        if any(table.earlier.values()):
            width = text_width(f"1 to {table.indexes.start}", self._px) + 18
            yield None, width, list(table.earlier.values())
        for position, index in enumerate(table.indexes):
            cells = [row[position] for row in table.rows.values()]
            widths = [text_width(cell.text, self._px) for cell in cells if cell]
            if self._shows:
                widths.append(text_width("term 1, committed", 0.7 * self._px))
            yield index, max(text_width(str(index), self._px), *widths, 0) + 22, cells

    def _overflow(self) -> float:
        """Return by how many px the columns are too wide."""
        total = sum(width for _, width, _ in self._wanted_widths())
        return total - (self.width() - self._left - theme.MARGIN)

    def _fitting_count(self) -> int:
        """Return how many columns remain once enough of the oldest ones are left out."""
        overflow = self._overflow()
        widths = [width for index, width, _ in self._wanted_widths() if index is not None]
        while overflow > 0 and len(widths) > 1:
            overflow -= widths.pop(0)
        return len(widths)

    def _columns(self) -> list[_Column]:
        wanted = list(self._wanted_widths())
        total = sum(width for _, width, _ in wanted)
        scale = min(2 if self._shows else 1, (total - self._overflow()) / max(1, total))
        columns = []
        left = self._left
        for index, width, cells in wanted:
            columns.append(_Column(index, left, width * scale, cells))
            left += width * scale
        return columns

    def _cell_box(self, column: _Column, row: int) -> QRectF:
        gap = min(GAP, self._row_height / 8)
        top = self._margin + row * self._row_height
        return QRectF(column.left, top, column.width - GAP, self._row_height - gap)

    # Painting.

    def paint(self, painter: QPainter) -> None:
        for row, (name, shade) in enumerate(self._heads):
            top = self._margin + row * self._row_height
            box = QRectF(theme.MARGIN, top, self._left - theme.MARGIN - 8, self._row_height - GAP)
            draw_text(painter, box, name, shade, self._px, RIGHT)

        columns = self._columns()
        for column in columns:
            self._paint_column(painter, column)
        if columns:
            self._paint_commit_line(painter, columns)

    def _paint_column(self, painter: QPainter, column: _Column) -> None:
        is_named = column.index in self.highlighted
        head = QRectF(column.left, 0, column.width - GAP, self._margin)
        if is_named:
            whole = head.adjusted(-2, 1, 2, len(self._heads) * self._row_height)
            draw_box(painter, whole, 7, faded("text", 0.12), pen_of("text", 1.4))
        if column.index is not None:
            px = self.fontInfo().pixelSize()
            shade = "text" if is_named else "dim"
            draw_text(painter, head, str(column.index), shade, px, CENTRE, bold=is_named)
        for row, cell in enumerate(column.cells):
            if cell:
                self._paint_cell(painter, cell, self._cell_box(column, row), column.index is None)

    def _paint_cell(self, painter: QPainter, cell: LogCell, box: QRectF, is_dim: bool) -> None:
        inner = box.adjusted(1, 1, -1, -1)
        if cell.state == COMMITTED:
            draw_box(painter, box, 5, cell.colour)
        elif cell.state == STORED:
            draw_box(painter, inner, 5, "panel", pen_of(cell.colour, 2))
        else:
            shade = "bad" if cell.state == SUPERSEDED else "flight"
            draw_box(
                painter, inner, 5, faded(cell.colour, 0.35), pen_of(shade, 1.3, is_dashed=True)
            )

        px = self._px
        line = box.adjusted(3, 0, -3, 0)
        if cell.note:
            draw_text(painter, line.translated(0, 0.62 * px), cell.note, "text", 0.8 * px, CENTRE)
            line.translate(0, -0.5 * px)
        draw_text(painter, line, cell.text, "dim" if is_dim else "text", px, CENTRE)

    def _paint_commit_line(self, painter: QPainter, columns: list[_Column]) -> None:
        """Draw the line after the last committed entry, and count the copies of the next one."""
        table = self.table
        later = [column for column in columns if (column.index or 0) > table.commit_index]
        x = (later[0].left if later else columns[-1].left + columns[-1].width) - GAP / 2
        footer_top = self._margin + len(self._heads) * self._row_height
        footer = QRectF(0, footer_top, x - 8, self._margin - 2)
        px = self.fontInfo().pixelSize() - 1
        count, needed = table.copies or (0, 0)
        width = needed * DOT_PITCH + text_width(table.copies_text, px) + 4
        left = min(x + 8, self.width() - width - 4)
        # A count that is wider than its column takes the place of the line's end and of its label.
        is_crowded = table.copies is not None and left < x + 8

        bottom = footer_top if is_crowded else footer.bottom()
        draw_line(painter, QPointF(x, self._margin - 3), QPointF(x, bottom), pen_of("good", 2))
        if not is_crowded and text_width("committed", px) < footer.width():
            draw_text(painter, footer, "committed", "good", px, RIGHT)
        if table.copies:
            draw_count(painter, QPointF(left + 4, footer.center().y()), count, needed, "flight")
            box = QRectF(left, footer_top, width, footer.height())
            draw_text(painter, box, table.copies_text, "flight", px, RIGHT)

    # Mouse.

    def cell_at(self, point: QPointF) -> tuple[int | None, LogCell] | None:
        """Return (index, cell) at `point`, or None."""
        for column in self._columns():
            for row, cell in enumerate(column.cells):
                if cell and self._cell_box(column, row).contains(point):
                    return column.index, cell
        return None

    def mouseMoveEvent(self, event: QMouseEvent) -> None:
        found = self.cell_at(event.position())
        theme.show_tip(self, event, found[1].tip if found else "")

    def mousePressEvent(self, event: QMouseEvent) -> None:
        found = self.cell_at(event.position())
        if found and found[0] is not None:
            self.chosen.emit(found[0])
