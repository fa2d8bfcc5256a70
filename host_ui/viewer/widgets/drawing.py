"""Shapes and text that the painted parts of the window share. Sizes are in px."""

import math
from collections.abc import Sequence
from functools import lru_cache
from typing import NamedTuple

from PyQt6.QtCore import QPointF, QRectF, QSizeF, Qt
from PyQt6.QtGui import QColor, QFont, QFontMetricsF, QPainter, QPaintEvent, QPen
from PyQt6.QtWidgets import QWidget

from raftnow.host_ui.viewer.widgets.theme import colour

LEFT = Qt.AlignmentFlag.AlignLeft | Qt.AlignmentFlag.AlignVCenter
RIGHT = Qt.AlignmentFlag.AlignRight | Qt.AlignmentFlag.AlignVCenter
CENTRE = Qt.AlignmentFlag.AlignCenter
_SHRINK_MAX = 0.75  # Text that does not fit shrinks to this share of its size, and is then elided.
DOT_PITCH = 12
_LEADING = 1.1  # the height of a line, relative to its font
_PLAIN_PX = 13  # Sizes are given for a font of this size.


class Canvas(QWidget):
    """A widget that paints all of itself, with antialiasing."""

    @property
    def text_zoom(self) -> float:
        """The factor for sizes in px, which follows the font's size."""
        return self.fontInfo().pixelSize() / _PLAIN_PX

    def paint(self, painter: QPainter) -> None:
        """Paint the contents. Each subclass overrides this."""
        raise NotImplementedError

    def paintEvent(self, _event: QPaintEvent) -> None:
        with QPainter(self) as painter:
            painter.setRenderHint(QPainter.RenderHint.Antialiasing)
            self.paint(painter)


@lru_cache(maxsize=64)
def font_of(px: float, bold: bool = False) -> QFont:
    font = QFont()
    font.setPixelSize(max(1, round(px)))
    font.setBold(bold)
    # Hinted text would not keep its width when a card is magnified.
    font.setHintingPreference(QFont.HintingPreference.PreferNoHinting)
    return font


@lru_cache(maxsize=4096)
def text_width(text: str, px: float, bold: bool = False) -> float:
    return QFontMetricsF(font_of(px, bold)).horizontalAdvance(text)


def elided(text: str, width: float, px: float, bold: bool = False) -> str:
    """Return `text`, with an ellipsis in place of what does not fit into `width`."""
    if text_width(text, px, bold) <= width:
        return text
    return QFontMetricsF(font_of(px, bold)).elidedText(text, Qt.TextElideMode.ElideRight, width)


@lru_cache(maxsize=512)
def wrapped(text: str, width: float, px: float) -> tuple[str, ...]:
    """Break `text` at spaces, into lines that fit into `width` unless they are a single word."""
    if text_width(text, px) <= width:
        return (text,)
    first, *others = text.split(" ")
    lines = [first]
    for word in others:
        if text_width(f"{lines[-1]} {word}", px) <= width:
            lines[-1] += f" {word}"
        else:
            lines.append(word)
    return tuple(lines)


def draw_text(
    painter: QPainter,
    box: QRectF,
    text: str,
    shade: str,
    px: float,
    align: Qt.AlignmentFlag = LEFT,
    bold: bool = False,
) -> None:
    """Draw one line of `text` within `box`, in the theme's colour `shade`."""
    width = text_width(text, px, bold)
    if width > box.width():
        px = math.floor(px * max(_SHRINK_MAX, box.width() / width))
        text = elided(text, box.width(), px, bold)
    painter.setFont(font_of(px, bold))
    painter.setPen(colour(shade))
    painter.drawText(box, align | Qt.TextFlag.TextDontClip, text)


class Line(NamedTuple):
    """A line of bold text."""

    text: str
    px: float


def size_of_lines(lines: Sequence[Line], px: float) -> QSizeF:
    """Return the size of a box around `lines`, with a padding that suits text of `px`."""
    width = max((text_width(*line, bold=True) for line in lines), default=0)
    return QSizeF(width + 0.8 * px, _LEADING * sum(line.px for line in lines) + 0.4 * px)


def draw_lines(painter: QPainter, box: QRectF, lines: Sequence[Line], shade: str) -> None:
    """Draw `lines` below each other, in the middle of `box`. They shrink if it is too low."""
    height = _LEADING * sum(line.px for line in lines)
    scale = min(1, box.height() / max(1, height))
    top = box.center().y() - scale * height / 2
    for text, px in lines:
        row = QRectF(box.left() + 2, top, box.width() - 4, scale * _LEADING * px)
        draw_text(painter, row, text, shade, scale * px, CENTRE, bold=True)
        top = row.bottom()


def faded(shade: str, opacity: float) -> QColor:
    result = colour(shade)
    result.setAlphaF(max(0.0, min(1.0, opacity)))
    return result


def pen_of(shade: str | QColor, width: float = 1, is_dashed: bool = False) -> QPen:
    pen = QPen(colour(shade) if isinstance(shade, str) else shade, width)
    pen.setCapStyle(Qt.PenCapStyle.RoundCap)
    if is_dashed:
        pen.setDashPattern([3, 3])
    return pen


def set_style(painter: QPainter, fill: str | QColor | None, pen: QPen | None = None) -> None:
    painter.setPen(Qt.PenStyle.NoPen if pen is None else pen)
    if fill is None:
        painter.setBrush(Qt.BrushStyle.NoBrush)
    else:
        painter.setBrush(colour(fill) if isinstance(fill, str) else fill)


def draw_box(
    painter: QPainter,
    box: QRectF,
    radius: float,
    fill: str | QColor | None,
    pen: QPen | None = None,
) -> None:
    set_style(painter, fill, pen)
    painter.drawRoundedRect(box, radius, radius)


def draw_circle(
    painter: QPainter,
    at: QPointF,
    radius: float,
    fill: str | QColor | None,
    pen: QPen | None = None,
) -> None:
    set_style(painter, fill, pen)
    painter.drawEllipse(at, radius, radius)


def draw_line(painter: QPainter, start: QPointF, end: QPointF, pen: QPen) -> None:
    painter.setPen(pen)
    painter.drawLine(start, end)


def draw_count(painter: QPainter, first: QPointF, count: int, needed: int, shade: str) -> None:
    """Draw a row of `needed` dots from `first` on, of which `count` are filled."""
    for number in range(needed):
        at = first + QPointF(number * DOT_PITCH, 0)
        draw_circle(painter, at, 4, shade if number < count else None, pen_of(shade, 1.4))


def draw_cross(painter: QPainter, at: QPointF, radius: float, pen: QPen) -> None:
    for arm in (QPointF(radius, radius), QPointF(radius, -radius)):
        draw_line(painter, at - arm, at + arm, pen)


def centred(middle: QPointF, size: QSizeF) -> QRectF:
    return QRectF(middle - QPointF(size.width(), size.height()) / 2, size)


def length_of(vector: QPointF) -> float:
    return math.hypot(vector.x(), vector.y())
