"""The card of a node in a lesson or in free play, and the client beside the nodes.

Sizes are in px before a card is magnified, and positions are relative to its top left corner.
"""

from collections.abc import Sequence

from PyQt6.QtCore import QPointF, QRectF, QSizeF
from PyQt6.QtGui import QPainter

from raftnow.host_ui.presentation.cards import GONE, Badge, SceneNode
from raftnow.host_ui.viewer.topology_view import card
from raftnow.host_ui.viewer.widgets import theme
from raftnow.host_ui.viewer.widgets.drawing import (
    CENTRE,
    Line,
    centred,
    draw_box,
    draw_circle,
    draw_line,
    draw_lines,
    draw_text,
    pen_of,
    size_of_lines,
    text_width,
)
from raftnow.host_ui.viewer.widgets.tiles import draw_tile

WIDTH = 208
_HEAD_HEIGHT = 62
_VALUE_HEIGHT = 48  # of the row that has the value, or else the first remark
_REMARK_HEIGHT = 21
NOTE_HEIGHT = 44  # A count or a rejection reaches this far beyond its card.
RING = QRectF(13, 14, 34, 34)
# In free play, a card is wider, and these share the row of the value.
_FREE_WIDTH = 240
BUTTON = QPointF(100, _HEAD_HEIGHT + 1)
BUTTON_ZOOM = 1.36
SWITCH = QRectF(_FREE_WIDTH - 39, _HEAD_HEIGHT + 2, 36, 36)
CLIENT = QSizeF(164, 114)
_COUNT_PX = 21
_DOT_PITCH = 17
_REASON_PX = 19
_LONE_REASON_PX = 24


def size_of(node: SceneNode, is_free: bool) -> QSizeF:
    if not (node.value or node.lines or is_free):
        return QSizeF(WIDTH, _HEAD_HEIGHT + 2)
    remarks = len(node.lines) if node.value or is_free else len(node.lines) - 1
    height = _HEAD_HEIGHT + _VALUE_HEIGHT + remarks * _REMARK_HEIGHT
    return QSizeF(_FREE_WIDTH if is_free else WIDTH, height)


def paint(painter: QPainter, node: SceneNode, size: QSizeF) -> None:
    """Paint everything but the card's button, its count and its rejection."""
    is_gone = node.style == GONE
    shade = "dim" if is_gone else "text"
    card.paint_frame(painter, node, size)
    if node.word:
        card.paint_ring(painter, node, RING, weight=2.2)
        width = size.width() - 57 - (50 if node.term is not None else 6)
        draw_text(painter, QRectF(57, 7, width, 26), node.title, shade, 23, bold=True)
        px = 20 * min(1, width / text_width(node.word, 20))  # "pre-candidate" must not be elided.
        draw_text(painter, QRectF(57, 33, width, 23), node.word, node.colour, px)
    else:
        draw_text(painter, QRectF(0, 7, WIDTH, 49), node.title, shade, 26, CENTRE, bold=True)
    if node.term is not None:
        chip = QRectF(size.width() - 50, 7, 43, 50)
        draw_box(painter, chip, 6, "field" if is_gone else theme.term_colour(node.term))
        draw_lines(painter, chip, [Line("term", 13), Line(str(node.term), 29)], shade)

    row = QRectF(8, _HEAD_HEIGHT, size.width() - 16, _VALUE_HEIGHT - 8)
    remarks = list(node.lines)
    if node.is_on is not None:
        card.paint_switch(painter, SWITCH, node.is_on)
        row.setRight(BUTTON.x() - 5)
    if node.value and node.value.text:
        draw_tile(painter, row, node.value, 30 if node.is_on is None else 23, is_hollow=False)
    elif remarks and node.value is None and node.is_on is None:
        draw_text(painter, row, remarks.pop(0), shade, 23, CENTRE)
    for number, remark in enumerate(remarks):
        top = row.bottom() + 3 + number * _REMARK_HEIGHT
        line = QRectF(8, top, size.width() - 16, _REMARK_HEIGHT)
        draw_text(painter, line, remark, shade, 18, CENTRE)


def count_size(count: Badge) -> QSizeF:
    return QSizeF(count.dots * _DOT_PITCH + text_width(count.text, _COUNT_PX, True) + 32, 36)


def paint_count(painter: QPainter, count: Badge, box: QRectF) -> None:
    """Paint a dot for each voter, and the text. A majority fills the whole `box`."""
    is_majority = count.colour == "good"
    shade = "on_bright" if is_majority else count.colour
    draw_box(painter, box, 18, "good" if is_majority else "panel", pen_of(count.colour, 2))
    for number in range(count.dots):
        at = QPointF(box.left() + 19 + number * _DOT_PITCH, box.center().y())
        draw_circle(painter, at, 6, shade if number < count.filled else None, pen_of(shade, 2))
    text_box = box.adjusted(count.dots * _DOT_PITCH + 17, 0, -10, 0)
    draw_text(painter, text_box, count.text, shade, _COUNT_PX, bold=True)


def _rejection_lines(text: str) -> list[Line]:
    """A lesson gives only the reason, as large as a message. Free play also says to whom."""
    whom, _, reason = text.rpartition("\n")
    return [Line(whom, 14), Line(reason, _REASON_PX)] if whom else [Line(reason, _LONE_REASON_PX)]


def rejection_size(text: str) -> QSizeF:
    return size_of_lines(_rejection_lines(text), _REASON_PX)


def paint_rejection(painter: QPainter, text: str, box: QRectF) -> None:
    draw_box(painter, box, 9, "bad", pen_of("window", 1))
    draw_lines(painter, box, _rejection_lines(text), "on_bright")


def paint_client(painter: QPainter, outcomes: Sequence[tuple[str, bool]]) -> None:
    """Paint a laptop, and below it what the client knows of its last writes."""
    screen = centred(QPointF(CLIENT.width() / 2, 27), QSizeF(104, 48))
    draw_box(painter, screen, 6, "field", pen_of("dim", 2))
    draw_text(painter, screen, "client", "text", 24, CENTRE, bold=True)
    ends = screen.bottomLeft() + QPointF(-12, 7), screen.bottomRight() + QPointF(12, 7)
    draw_line(painter, *ends, pen_of("dim", 4))
    for number, (write, is_done) in enumerate(outcomes):
        text = f"{write.removeprefix('x = ')}: {'done' if is_done else 'unknown'}"
        row = QRectF(0, 62 + 26 * number, CLIENT.width(), 26)
        draw_text(painter, row, text, "good" if is_done else "text", 22, CENTRE, bold=True)
