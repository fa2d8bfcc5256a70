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
STANDS_AT = 0.5  # If animation is off, a mark stands still at this fraction of its path.
REACH = 4.5  # the radius of a mark in px
# A mark fades out over this final fraction of its path.
FADING = 0.25


def paint_sign(painter: QPainter, name: str, at: QPointF, radius: float = REACH) -> None:
    """Paint the mark `name`, a key of FRAME_SIGNS, with the radius `radius`."""
    colour, corners, is_hollow = FRAME_SIGNS[name]
    painter.setPen(QPen(QColor(colour), 2) if is_hollow else QPen(theme.colour("mark_line"), 1))
    painter.setBrush(QColor("transparent" if is_hollow else colour))
    if corners:
        painter.drawPolygon(QPolygonF([at + QPointF(x, y) * radius for x, y in corners]))
    else:
        painter.drawEllipse(at, radius - 1, radius - 1)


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


def paint_arrow(painter: QPainter, flight: Flight, radius: float) -> None:
    """Paint an arrow through the mark, so that its direction is clear even without animation."""
    # A point of ARROW is measured in multiples of `radius`. Its x runs in the direction of flight,
    # and its y at a right angle to that.
    ahead = flight.direction * radius
    aside = QPointF(-ahead.y(), ahead.x())
    painter.setPen(QPen(theme.colour("dim"), radius / 5))
    for line in ARROW:
        painter.drawPolyline(QPolygonF([flight.position + ahead * x + aside * y for x, y in line]))


class MovingMarks:
    """The marks that are currently in flight. Each takes `lasts_ms` of the displayed time."""

    def __init__(self, lasts_ms: int = HOP_MS) -> None:
        self._marks: deque[_Departure] = deque(maxlen=MARKS_MAX)
        self._journeys = Journeys()
        self._lasts_ms = lasts_ms
        # This is False if animation is off.
        self.motion = True
        # If this is False, heartbeats are hidden, and writes and elections are shown hop by hop.
        self.beats = True

    def clear(self) -> None:
        """Remove all marks."""
        self._marks.clear()
        self._journeys = Journeys()

    def start(self, marks: Iterable[Mark], receivers: Callable[[int], Iterable[int]]) -> None:
        """Start animating `marks`. A broadcast moves towards each node in `receivers(sender)`."""
        for mark in marks:
            # If heartbeats are shown, every mark leaves at once. Otherwise, marks go hop by hop.
            delay_ms = 0 if self.beats else self._journeys.schedule(mark)
            if delay_ms is None:
                continue  # This frame is not shown.

            leaves_ms = mark.at_ms + delay_ms
            # A mark without `dst` is a broadcast.
            targets = receivers(mark.src) if mark.dst is None else (mark.dst,)
            for node in targets:
                if node != mark.src:
                    self._marks.append(_Departure(mark, node, leaves_ms))

    def flights_at(
        self, now_ms: float, boxes: dict[int, QRectF], radius: float = REACH
    ) -> Iterator[Flight]:
        """Yield each mark that is in flight between the boxes.

        Args:
            now_ms: The displayed time.
            boxes: Maps each node id to its card. FIRST_CLIENT_ID stands for all clients.
            radius: The radius of a mark in px. A mark passes behind the boxes in its way.
        """
        # Forget the marks that have arrived.
        while self._marks and now_ms - self._marks[0].leaves_ms >= self._lasts_ms:
            self._marks.popleft()

        for mark, target, leaves_ms in self._marks:
            # All clients share one box. `min` maps the id of any client to it.
            sender = boxes.get(min(mark.src, FIRST_CLIENT_ID))
            receiver = boxes.get(min(target, FIRST_CLIENT_ID))
            progress = (now_ms - leaves_ms) / self._lasts_ms
            if sender is None or receiver is None or not 0 <= progress < 1:
                continue

            # `path` joins the centres of the two cards, but a mark flies only from edge to edge.
            # `start` and `end` give those edges as fractions of `path`.
            path = receiver.center() - sender.center()
            start = _share_inside(sender, path, radius)
            end = 1 - _share_inside(receiver, path, radius)
            # `flown` runs from 0 at `start` to 1 at `end`. With animation off, it is fixed.
            flown = progress if self.motion else STANDS_AT
            if mark.dst is None:
                # A broadcast flies only part of the way.
                flown *= BROADCAST_SHARE
            share_of_path = start + flown * (end - start)

            direction = path / max(1, math.hypot(path.x(), path.y()))
            # Shift the mark sideways, so that it does not overlap marks that go the other way.
            offset = QPointF(-direction.y(), direction.x()) * radius
            point = sender.center() + path * share_of_path + offset
            if not any(box.contains(point) for box in boxes.values()):
                # A moving mark fades out near the end of its flight.
                opacity = min(1.0, (1 - progress) / FADING) if self.motion else 1.0
                yield Flight(mark, point, opacity, direction)


def _share_inside(box: QRectF, path: QPointF, radius: float) -> float:
    """Return the fraction of `path` that a mark must travel to get clear of `box`.

    `path` is a vector from the centre of `box`, and `radius` is the mark's radius.
    """
    # Add a margin of one and a half radii on each side.
    width = box.width() + 3 * radius
    height = box.height() + 3 * radius
    # Measure the path in box widths or box heights, whichever gives the larger number.
    length_in_boxes = max(abs(path.x()) / width, abs(path.y()) / height)
    if length_in_boxes < 1:
        return 0.5  # The box reaches past the middle of the path, so the result is capped.
    # The edge is half a box away from the centre. If the path is 2 boxes long, the result is 0.25.
    return 0.5 / length_in_boxes
