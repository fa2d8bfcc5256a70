"""Paints a Tile. `px` is the size of its text."""

from PyQt6.QtCore import QRectF, QSizeF
from PyQt6.QtGui import QPainter

from raftnow.host_ui.presentation.tiles import Tile
from raftnow.host_ui.viewer.widgets import theme
from raftnow.host_ui.viewer.widgets.drawing import Line, draw_box, draw_lines, pen_of, size_of_lines


def _lines_of(tile: Tile, px: float) -> list[Line]:
    if not tile.text:
        return [Line(str(tile.term), 1.4 * px)] if tile.term else []
    lines = [Line(text, px) for text in tile.text.splitlines()]
    return [*lines, Line(f"term {tile.term}", 0.8 * px)] if tile.names_term else lines


def tile_size(tile: Tile, px: float) -> QSizeF:
    return size_of_lines(_lines_of(tile, px), px)


def draw_tile(painter: QPainter, box: QRectF, tile: Tile, px: float, is_hollow: bool) -> None:
    """Paint `tile`. A hollow one has only a thick outline in the colour of its term."""
    shade = theme.term_colour(tile.term) if tile.term else "line"
    if is_hollow:
        half = px / 10
        inner = box.adjusted(half, half, -half, -half)
        draw_box(painter, inner, px / 5, "window", pen_of(theme.line_colour(shade), 2 * half))
    else:
        draw_box(painter, box, px / 4, shade)
    draw_lines(painter, box.adjusted(0, px / 6, 0, -px / 6), _lines_of(tile, px), "text")
