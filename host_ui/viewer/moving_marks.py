"""The animated marks of the topology view. Each shows one received frame in slow motion.

A broadcast is drawn as one mark per possible receiver. These marks fade before they arrive, because
the host does not know which nodes received the frame.
"""

import math
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

from PyQt6.QtCore import QPointF, QRectF
from PyQt6.QtGui import QColor, QPainter, QPen, QPolygonF

from raftnow.host_ui.model.events import Mark
from raftnow.host_ui.model.journeys import HOP_MS, Journeys
from raftnow.host_ui.model.style import ARROW, FRAME_SIGNS
from raftnow.host_ui.viewer import theme
from raftnow.raft.message import FIRST_CLIENT_ID

MARKS_MAX = 600  # If there are more marks, the oldest are dropped.
BROADCAST_SHARE = 0.85  # The mark of a broadcast travels only this share of the way.
STANDS_AT = 0.5  # position along the path, 0 to 1, if animation is off
REACH = 4.5  # px: radius of a mark
FADING = 0.25  # final fraction of the path, over which a mark fades


def paint_sign(painter: QPainter, name: str, at: QPointF, reach: float = REACH) -> None:
    """Paint the mark `name`, a key of FRAME_SIGNS, with the radius `reach`."""
    colour, corners, is_hollow = FRAME_SIGNS[name]
    painter.setPen(QPen(QColor(colour), 2) if is_hollow else QPen(theme.colour("mark_line"), 1))
    painter.setBrush(QColor("transparent" if is_hollow else colour))
    if corners:
        painter.drawPolygon(QPolygonF([at + QPointF(x, y) * reach for x, y in corners]))
    else:
        painter.drawEllipse(at, reach - 1, reach - 1)


class Flight(NamedTuple):
    """A mark on its way to one receiver."""

    mark: Mark
    position: QPointF
    opacity: float  # 0 to 1
    direction: QPointF  # a unit vector


class _Departure(NamedTuple):
    """A mark that leaves for the node `target` at `leaves_ms`."""

    mark: Mark
    target: int
    leaves_ms: int


def paint_arrow(painter: QPainter, flight: Flight, reach: float) -> None:
    """Paint the arrow that shows where a mark is going, even while it stands still."""
    ahead = flight.direction * reach
    aside = QPointF(-ahead.y(), ahead.x())
    painter.setPen(QPen(theme.colour("dim"), reach / 5))
    for line in ARROW:
        painter.drawPolyline(QPolygonF([flight.position + ahead * x + aside * y for x, y in line]))


class MovingMarks:
    """The marks that are currently in flight. Each takes `lasts_ms` of the displayed time."""

    def __init__(self, lasts_ms: int = HOP_MS) -> None:
        self._marks: deque[_Departure] = deque(maxlen=MARKS_MAX)
        self._journeys = Journeys()
        self._lasts_ms = lasts_ms
        self.motion = True  # False if animation is off
        self.beats = True  # False to hide heartbeats, and show writes and elections hop by hop

    def clear(self) -> None:
        """Remove all marks."""
        self._marks.clear()
        self._journeys = Journeys()

    def start(self, marks: Iterable[Mark], receivers: Callable[[int], Iterable[int]]) -> None:
        """Start animating `marks`. A broadcast moves towards each node in `receivers(sender)`."""
        for mark in marks:
            delay_ms = 0 if self.beats else self._journeys.schedule(mark)
            if delay_ms is not None:
                leaves_ms = mark.at_ms + delay_ms
                targets = receivers(mark.src) if mark.dst is None else (mark.dst,)
                for node in targets:
                    if node != mark.src:
                        self._marks.append(_Departure(mark, node, leaves_ms))

    def at(self, now_ms: float, boxes: dict[int, QRectF], reach: float = REACH) -> Iterator[Flight]:
        """Yield each mark that is in flight between the boxes.

        Args:
            now_ms: The displayed time.
            boxes: Maps each node id to its card. FIRST_CLIENT_ID stands for all clients.
            reach: The radius of a mark in px. A mark passes behind the boxes in its way.
        """
        while self._marks and now_ms - self._marks[0].leaves_ms >= self._lasts_ms:
            self._marks.popleft()

        for mark, target, leaves_ms in self._marks:
            sender = boxes.get(min(mark.src, FIRST_CLIENT_ID))
            receiver = boxes.get(min(target, FIRST_CLIENT_ID))
            done = (now_ms - leaves_ms) / self._lasts_ms
            if sender is None or receiver is None or not 0 <= done < 1:
                continue

            way = receiver.center() - sender.center()
            start = _share_inside(sender, way, reach)
            end = 1 - _share_inside(receiver, way, reach)
            flown = done if self.motion else STANDS_AT
            if mark.dst is None:
                flown *= BROADCAST_SHARE

            direction = way / max(1, math.hypot(way.x(), way.y()))
            # Offset sideways, so that marks in opposite directions do not overlap.
            beside = QPointF(-direction.y(), direction.x()) * reach
            point = sender.center() + way * (start + flown * (end - start)) + beside
            if not any(box.contains(point) for box in boxes.values()):
                opacity = min(1.0, (1 - done) / FADING) if self.motion else 1.0
                yield Flight(mark, point, opacity, direction)


def _share_inside(box: QRectF, way: QPointF, reach: float) -> float:
    """Return the share of `way`, from the centre of `box`, over which a mark overlaps the box."""
    wide = box.width() + 3 * reach
    high = box.height() + 3 * reach
    return 0.5 / max(abs(way.x()) / wide, abs(way.y()) / high, 1)
