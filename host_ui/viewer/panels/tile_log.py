"""The Log panel of a lesson or of free play, whose entries are large tiles."""

from collections.abc import Collection
from itertools import pairwise

from PyQt6.QtCore import QPointF, QRectF, QSize, QSizeF
from PyQt6.QtGui import QPainter, QPolygonF

from raftnow.client.observer.state.model import Model
from raftnow.host_ui.presentation.cards import GONE
from raftnow.host_ui.presentation.log_table import COMMITTED, UP_TO, LogCell
from raftnow.host_ui.presentation.player import Moment
from raftnow.host_ui.presentation.scene import Scene, scene_of
from raftnow.host_ui.presentation.tiles import Tile
from raftnow.host_ui.viewer.panels.log_view import GAP, NAME_GAP, Column, LogView
from raftnow.host_ui.viewer.widgets import theme
from raftnow.host_ui.viewer.widgets.drawing import (
    CENTRE,
    RIGHT,
    Line,
    centred,
    draw_box,
    draw_circle,
    draw_line,
    draw_lines,
    draw_text,
    faded,
    pen_of,
    set_style,
    size_of_lines,
    text_width,
)
from raftnow.host_ui.viewer.widgets.tiles import draw_tile, tile_size

_GONE_OPACITY = 0.7
_TRAY_PADDING = 4  # px
# With more logs or lower rows, the mark of a next index has no room for its word.
_NAMED_NEXT_ROWS_MAX = 4
_NAMED_NEXT_EMS = 4.8


class TileLog(LogView):
    """Shows the logs for the topics `shows`. A lesson shows all its entries, and fills the panel.

    An entry is hollow until its node knows that it is committed.

    Attributes:
        highlighted: The indexes that a lesson names.
    """

    def __init__(self, shows: Collection[str], is_lesson: bool) -> None:
        super().__init__(shows)
        self._may_fold = not is_lesson
        self._scale_max = 1.7 if "terms" in shows else 1.25
        self._is_lesson = is_lesson
        self._scene = scene_of(Moment(Model(), 0))
        self.highlighted: frozenset[int] = frozenset()

    def refresh(self, model: Model, scene: Scene) -> None:
        self._scene = scene
        super().refresh(model, scene)
        table = self.table
        if max(scene.next_indexes.values(), default=0) >= table.indexes.stop:
            self.columns_min = max(self.columns_min, len(table.folds) + len(table.indexes) + 1)

    def _appearance(self) -> tuple[object, ...]:
        scene = self._scene
        gone = [node.style == GONE for node in scene.nodes.values()]
        return (
            *super()._appearance(),
            self.highlighted,
            scene.options,
            scene.figure,
            scene.next_indexes,
            scene.struck,
            scene.groups,
            gone,
        )

    # Geometry.

    @property
    def _px(self) -> float:
        return min(1.75 * self.fontInfo().pixelSize(), self.width() / 21, 0.36 * self._row_height)

    @property
    def _tile_px(self) -> float:
        has_room = (self._is_lesson or "terms" in self._shows) and "members" not in self._shows
        return (1.25 if has_room else 1) * self._px

    @property
    def _index_row(self) -> QRectF:
        """Where the indexes stand. Above them is the label of the commit line, if there is one."""
        em = self.fontInfo().pixelSize()
        return QRectF(0, 0 if "basics" in self._shows else 2 * em, self.width(), 2.3 * em)

    @property
    def _margin(self) -> float:
        """The height of the header. There is no footer."""
        return self._index_row.bottom()

    @property
    def _row_height(self) -> float:
        height = (self.height() - self._margin - GAP) / max(1, len(self._heads))
        return min(height, self._row_ems * self.fontInfo().pixelSize())

    def _height_for(self, row_ems: float) -> int:
        return super()._height_for(row_ems) - round(self._margin - GAP)

    @property
    def _row_ems(self) -> float:
        if len(self._heads) > 6 and not self._is_lesson:
            return 2.6
        is_large = self._is_lesson or "terms" in self._shows or self._scene.options.is_basic
        return 9 if is_large else 4.6

    @property
    def _names_next(self) -> bool:
        is_high = self._row_height >= _NAMED_NEXT_EMS * self.fontInfo().pixelSize()
        return is_high and len(self._heads) <= _NAMED_NEXT_ROWS_MAX

    def minimumSizeHint(self) -> QSize:
        return QSize(200, self._height_for(2.2))

    def _tile_of(self, cell: LogCell, is_narrow: bool) -> Tile:
        """Return the tile of `cell`. A fold is grey, and says only where a shorter log ends."""
        if not cell.term:
            return Tile(cell.text.replace(UP_TO, "up to\n") if UP_TO in cell.text else "", 0)
        has_text = not is_narrow or "members" in self._shows  # A bare term would look like a voter.
        text = cell.text if has_text else ""
        if cell.change and text.count("\n") > 1:  # The change takes the room of one line.
            text = text.replace("\n", " ", 1)
        return Tile(text, cell.term, self._scene.options.has("terms"))

    def _head_of(self, indexes: range) -> str:
        return f"{indexes.start}–{indexes[-1]}" if len(indexes) > 1 else str(indexes.start)

    def _width_of(self, indexes: range, cells: set[LogCell], is_narrow: bool) -> float:
        head = self._head_of(indexes) if self._scene.options.has("indexes") else ""
        widths = [
            tile_size(self._tile_of(cell, is_narrow), self._tile_px).width() for cell in cells
        ]
        widths += [text_width(cell.change, self._px, bold=True) for cell in cells]
        return max([text_width(head, self._head_px(indexes)), *widths]) + GAP

    def _head_px(self, indexes: range) -> int:
        # With a fraction, a head that must shrink a little could keep its font, and be elided.
        return round(self._px if indexes.start in self.table.indexes else 0.7 * self._px)

    def _row_box(self, row: int) -> QRectF:
        gap = self._row_height / 7
        top = self._margin + row * self._row_height + gap / 2
        next_ems = 1.4 if self._names_next else 0.2
        below = next_ems * self._px if "next" in self._shows else 0
        return QRectF(self._left, top, self._room, self._row_height - gap - below)

    def _cell_box(self, column: Column, row: int) -> QRectF:
        tray = self._row_box(row)
        box = QRectF(column.left, tray.top(), column.width - GAP, tray.height())
        return box.adjusted(0, _TRAY_PADDING, 0, -_TRAY_PADDING)

    def match_marks(self) -> dict[int, QPointF]:
        """Return {node id: the point in its row that follows the entry at its match index}.

        There is no such point within a fold.
        """
        columns = self._columns()
        marks = {}
        for row, node_id in enumerate(self.table.rows):
            match = self.table.matches.get(node_id)
            if match is None or not columns:
                continue
            if any(match in column.indexes[:-1] for column in columns):
                continue
            matched = [column for column in columns if column.indexes.start <= match]
            box = self._cell_box(matched[-1] if matched else columns[0], row)
            x = box.right() + GAP / 2 if matched else box.left() - GAP / 2
            marks[node_id] = QPointF(x, box.center().y())
        return marks

    # Painting.

    def paint(self, painter: QPainter) -> None:
        options = self._scene.options
        self._paint_names(painter)
        for row in range(len(self._heads)):
            tray = self._row_box(row).adjusted(-_TRAY_PADDING, 0, 0, 0)
            draw_box(painter, tray, 9, "window", pen_of("line"))
        self._paint_walls(painter)

        columns = self._columns()
        for column in columns:
            self._paint_column(painter, column)
        if columns and options.has("indexes"):
            corner = self._index_row
            corner.setRight(self._left - NAME_GAP + 2)
            draw_text(painter, corner, "index", "dim", 0.8 * self._px, RIGHT)
        if columns and self.table.commit_index and not options.is_basic:
            self._paint_commit_line(painter, columns)
        for at in self.match_marks().values():
            draw_circle(painter, at, 0.36 * self._px, "crown", pen_of("text", 1.2))
        if columns:
            self._paint_next_indexes(painter, columns)
        if self._scene.figure.compared:
            self._paint_compared(painter, columns)
        if self._scene.figure.prefix:
            self._paint_prefixes(painter, columns)

    def _paint_next_indexes(self, painter: QPainter, columns: list[Column]) -> None:
        """Point at each follower's next index, which may lie beyond the last column."""
        last = columns[-1]
        for row, node_id in enumerate(self.table.rows):
            if index := self._scene.next_indexes.get(node_id):
                beyond = last._replace(left=last.left + last.width)
                column = next((one for one in columns if index < one.indexes.stop), beyond)
                cell = self._cell_box(column, row)
                tip = QPointF(cell.center().x(), cell.bottom() + 1)
                corners = [tip + QPointF(side, 1.1) * self._px / 2 for side in (-1, 1)]
                set_style(painter, "lead")
                painter.drawPolygon(QPolygonF([tip, *corners]))
                if self._names_next:
                    box = QRectF(cell.left(), tip.y() + self._px / 2, cell.width(), 1.2 * self._px)
                    share = min(1, 0.85 * box.width() / text_width("next", self._px, bold=True))
                    draw_box(painter, box, 5, "lead")
                    draw_text(painter, box, "next", "on_bright", share * self._px, CENTRE, True)

    def _paint_compared(self, painter: QPainter, columns: list[Column]) -> None:
        """Veil the logs, except for the last entries that the step compares, and label those."""
        logs = QRectF(self._left - 6, self._margin, self.width(), self.height())
        painter.fillRect(logs, faded("panel", 0.6))
        labels = dict(self._scene.figure.compared)
        for row, node_id in enumerate(self.table.rows):
            held = [(column, cell) for column in columns if (cell := column.cells[row])]
            if not held or node_id not in labels:
                continue
            column, cell = held[-1]
            box = self._cell_box(column, row)
            draw_box(painter, box.adjusted(-4, -4, 4, 4), 10, "panel", pen_of("text", 4))
            tile = self._tile_of(cell, column.is_narrow)
            draw_tile(painter, box, tile, 1.3 * self._tile_px, is_hollow=cell.state != COMMITTED)

            lines = [Line(word, self._px) for word in labels[node_id].split()]
            size = size_of_lines(lines, self._px)
            label = self._label_beside(box, size, is_last_row=row == len(self._heads) - 1)
            draw_box(painter, label, 6, "text")
            draw_lines(painter, label, lines, "on_bright")

    def _paint_prefixes(self, painter: QPainter, columns: list[Column]) -> None:
        """Outline the prefix of each log, and put an equals sign between the equal entries."""
        equal = [column for column in columns if column.indexes[-1] <= self._scene.figure.prefix]
        rows = [[self._cell_box(one, row) for one in equal] for row in range(len(self._heads))]
        for boxes in filter(None, rows):
            outline = boxes[0].united(boxes[-1]).adjusted(-4, -4, 4, 4)
            draw_box(painter, outline, 10, None, pen_of("text", 4))
        for upper, lower in pairwise(rows):
            for above, below in zip(upper, lower, strict=True):
                sign = centred((above.center() + below.center()) / 2, QSizeF(1.4, 1.2) * self._px)
                draw_box(painter, sign, 6, "text")
                draw_text(painter, sign, "=", "on_bright", 1.2 * self._px, CENTRE, bold=True)

    def _label_beside(self, tile: QRectF, size: QSizeF, is_last_row: bool) -> QRectF:
        """Return a box to the right of `tile`. Without room there, it may cover older entries."""
        reach = QPointF((tile.width() + size.width()) / 2 + 4, 0)
        label = centred(tile.center() + reach, size)
        if label.right() > self.width() + tile.width() / 4:
            below = QPointF(0, (tile.height() + size.height()) / 2 + 4)
            has_room = is_last_row and tile.bottom() + size.height() < self.height()
            label = centred(tile.center() + (below if has_room else -reach), size)
        label.moveRight(min(label.right(), self.width()))
        return label

    def _paint_commit_line(self, painter: QPainter, columns: list[Column]) -> None:
        """Draw the line in each row after that log's last committed entry.

        A straight line would put entries that conflict with committed ones on the committed side.
        """
        points = []
        for row in range(len(self._heads)):
            held = [one for one in columns if (cell := one.cells[row]) and cell.is_committed]
            x = (held[-1].left + held[-1].width if held else columns[0].left) - GAP / 2
            top = self._margin + row * self._row_height
            points += [QPointF(x, top), QPointF(x, top + self._row_height)]
        points[0].setY(GAP)
        for start, end in pairwise(points):
            draw_line(painter, start, end, pen_of("good", 3))
        label = QRectF(0, 0, points[0].x() - 8, self._index_row.top())
        px = min(self._px, 0.75 * label.height())
        share = min(1, label.width() / text_width("committed", px))
        draw_text(painter, label, "committed", "good", share * px, RIGHT)

    def _paint_walls(self, painter: QPainter) -> None:
        for row, pair in enumerate(pairwise(self.table.rows), 1):
            if any(len({node in side for node in pair}) > 1 for side in self._scene.groups):
                y = self._margin + row * self._row_height
                ends = QPointF(theme.MARGIN, y), QPointF(self.width() - theme.MARGIN, y)
                draw_line(painter, *ends, pen_of("bad", 3, is_dashed=True))

    def _paint_column(self, painter: QPainter, column: Column) -> None:
        is_named = column.index in self.highlighted
        head = self._index_row
        head.setLeft(column.left)
        head.setWidth(column.width - GAP)
        if self._scene.options.has("indexes"):
            if is_named:
                whole = head.adjusted(-2, 1, 2, len(self._heads) * self._row_height)
                draw_box(painter, whole, 7, None, pen_of("text", 2))
            text = self._head_of(column.indexes)
            px = self._head_px(column.indexes)
            draw_text(painter, head, text, "text" if column.index else "dim", px, CENTRE, is_named)

        for row, (node_id, cell) in enumerate(zip(self.table.rows, column.cells, strict=True)):
            if cell is None:
                continue
            box = self._cell_box(column, row)
            node = self._scene.nodes.get(node_id)
            painter.setOpacity(_GONE_OPACITY if node and node.style == GONE else 1)
            if cell.change:
                band = QRectF(
                    box.topLeft(), QSizeF(box.width(), min(1.2 * self._px, box.height() / 3))
                )
                share = min(1, 0.9 * band.width() / text_width(cell.change, self._px, bold=True))
                draw_box(painter, band, 5, "text")
                draw_text(painter, band, cell.change, "on_bright", share * self._px, CENTRE, True)
                box.setTop(band.bottom() + 1)
            tile = self._tile_of(cell, column.is_narrow)
            draw_tile(painter, box, tile, self._tile_px, is_hollow=cell.state != COMMITTED)
            painter.setOpacity(1)
            if column.indexes[-1] >= self._scene.struck.get(node_id, column.indexes.stop):
                ends = box.bottomLeft() + QPointF(3, -3), box.topRight() + QPointF(-3, 3)
                draw_line(painter, *ends, pen_of("bad", self._px / 7))
