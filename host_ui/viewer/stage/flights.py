"""Marks in flight: a label with a frame's content and size, and a wave for a broadcast."""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from PyQt6.QtCore import QPointF, QRectF, QSizeF
from PyQt6.QtGui import QPainter, QPolygonF

from raftnow.host_ui.model.history.marks import HEARTBEAT
from raftnow.host_ui.model.presentation.scene import Flight
from raftnow.host_ui.viewer.widgets.drawing import (
    RIGHT,
    centred,
    draw_box,
    draw_circle,
    draw_line,
    draw_text,
    faded,
    length_of,
    pen_of,
    set_style,
    text_width,
)

_HEIGHT = 24
_DOT = 12
_CAPTION_PX = 12
_SIZE_PX = 11
_TAIL = 60


class Placed(NamedTuple):
    """A flight on screen, from `start` to `end`. Its label is in `box`, or else a dot is."""

    flight: Flight
    box: QRectF
    start: QPointF
    end: QPointF
    has_label: bool


def place(flights: Iterable[Flight], boxes: dict[int, QRectF], zoom: float) -> Iterator[Placed]:
    """Yield the flights between `boxes`. A label that would cover another one becomes a dot."""
    labels: list[QRectF] = []
    for flight in sorted(flights, key=lambda flight: not flight.mark.is_notable):
        if flight.src not in boxes or flight.dst not in boxes:
            continue
        sender, receiver = boxes[flight.src], boxes[flight.dst]
        path = receiver.center() - sender.center()
        start = sender.center() + path * _share_inside(sender, path)
        end = receiver.center() - path * _share_inside(receiver, path)
        at = start + (end - start) * flight.progress

        mark = flight.mark
        width = text_width(mark.caption, _CAPTION_PX, bold=True)
        width += text_width(f"{mark.size} B", _SIZE_PX) + 32
        box = centred(at, QSizeF(width, _HEIGHT) * zoom)
        has_label = mark.kind != HEARTBEAT and not any(map(box.intersects, labels))
        if has_label:
            labels.append(box)
        else:
            box = centred(at, QSizeF(_DOT, _DOT) * zoom)
        yield Placed(flight, box, start, end, has_label)


def _share_inside(box: QRectF, path: QPointF) -> float:
    """Return the share of `path` that lies within `box`, from whose centre it starts."""
    length_in_boxes = max(abs(path.x()) / box.width(), abs(path.y()) / box.height(), 1)
    return 0.5 / length_in_boxes


def paint_trails(painter: QPainter, placed: list[Placed], boxes: dict[int, QRectF]) -> None:
    """Paint what lies behind the cards: one wave for each broadcast, and a tail for each mark."""
    # {mark's number: (its flight, the distance to the farthest of its labels)}
    waves: dict[int, tuple[Flight, float]] = {}
    for flight, box, start, end, _ in placed:
        at = box.center()
        draw_line(painter, start, end, pen_of("line", 1.5))
        flown = length_of(at - start)
        for share in (1, 0.66, 0.33):
            tail = (start - at) * (share * min(1, _TAIL / max(1, flown)))
            draw_line(painter, at + tail, at, pen_of(faded(flight.colour, 0.3), 3))
        if flight.mark.dst is None and flight.mark.kind != HEARTBEAT:
            _, farthest = waves.get(flight.mark.number, (flight, 0))
            radius = max(farthest, length_of(at - boxes[flight.src].center()))
            waves[flight.mark.number] = flight, radius

    for flight, radius in waves.values():
        for behind, opacity in ((0, 0.4), (18, 0.18)):
            pen = pen_of(faded(flight.colour, opacity * (1.2 - flight.progress)), 2)
            draw_circle(painter, boxes[flight.src].center(), radius - behind, None, pen)


def paint_labels(painter: QPainter, placed: list[Placed], zoom: float) -> None:
    """Paint the marks themselves. An arrowhead gives a still picture a direction."""
    for flight, box, start, end, has_label in reversed(placed):
        ahead = (end - start) / max(1, length_of(end - start))
        aside = QPointF(-ahead.y(), ahead.x())
        far = ahead * 1000
        edge = box.center() + far * _share_inside(box.adjusted(-6, -6, 6, 6), far)
        set_style(painter, flight.colour)
        corners = ahead * 7, aside * 5 - ahead * 2, -aside * 5 - ahead * 2
        painter.drawPolygon(QPolygonF([edge + corner * zoom for corner in corners]))

        draw_box(painter, box, box.height() / 2, flight.colour, pen_of("window", 1))
        if has_label:
            inner = box.adjusted(11 * zoom, 0, -11 * zoom, 0)
            mark = flight.mark
            draw_text(painter, inner, mark.caption, "on_bright", _CAPTION_PX * zoom, bold=True)
            draw_text(painter, inner, f"{mark.size} B", "on_bright", _SIZE_PX * zoom, RIGHT)
