"""The first keys of a node's store on its card, each above its value. Sizes are in px."""

from collections.abc import Iterator
from functools import lru_cache

from PyQt6.QtCore import QRectF
from PyQt6.QtGui import QPainter

from raftnow.host_ui.presentation.cards import SceneNode
from raftnow.host_ui.viewer.widgets.drawing import CENTRE, draw_box, draw_text, text_width

type Field = tuple[str, str]  # a key and its value
_GAP = 3
_PADDING = 3
_KEY_PX = 10
_VALUE_PX = 14
_HEIGHT = 34
_WIDTH_MAX = 126  # Beside the widest field, there is space for the number of other keys.


def height_of(node: SceneNode, width: float, rows_max: int) -> float:
    """Return the height that the values of `node` need at this `width`."""
    rows = _rows(tuple(node.values), node.other_keys, width, rows_max)
    return len(rows) * (_HEIGHT + _GAP) - _GAP


def fields_of(node: SceneNode, box: QRectF) -> Iterator[tuple[Field, QRectF]]:
    """Yield the values that fit into `box`, and the number of the others, each with its box."""
    rows_max = max(1, int((box.height() + _GAP) // (_HEIGHT + _GAP)))
    for number, row in enumerate(_rows(tuple(node.values), node.other_keys, box.width(), rows_max)):
        left = box.left()
        top = box.top() + number * (_HEIGHT + _GAP)
        spare = (box.width() - _width_of(row)) / len(row)
        for field in row:
            width = _width_of([field]) + spare
            yield field, QRectF(left, top, width, _HEIGHT)
            left += width + _GAP


def paint(painter: QPainter, node: SceneNode, box: QRectF) -> None:
    for field, its_box in fields_of(node, box):
        _paint_field(painter, node, field, its_box)


def _paint_field(painter: QPainter, node: SceneNode, field: Field, box: QRectF) -> None:
    key, value = field
    value_colour = "dim" if node.is_outdated else "text"
    draw_box(painter, box, 5, "field")
    draw_text(painter, box.adjusted(2, 2, -2, -20), key, "dim", _KEY_PX, CENTRE)
    draw_text(painter, box.adjusted(2, 14, -2, -1), value, value_colour, _VALUE_PX, CENTRE)


@lru_cache(maxsize=64)
def _rows(fields: tuple[Field, ...], others: int, width: float, rows_max: int) -> list[list[Field]]:
    """Wrap `fields` into rows. A last field counts those that do not fit, and the `others`."""
    rows: list[list[Field]] = []
    for field in (*fields, ("more", f"+{others}")) if others else fields:
        if not rows or _width_of([*rows[-1], field]) > width:
            rows.append([])
        rows[-1].append(field)
    return rows if len(rows) <= rows_max else _rows(fields[:-1], others + 1, width, rows_max)


def _width_of(row: list[Field]) -> float:
    texts = (max(text_width(key, _KEY_PX), text_width(value, _VALUE_PX)) for key, value in row)
    return sum(min(width + 2 * _PADDING, _WIDTH_MAX) + _GAP for width in texts) - _GAP
