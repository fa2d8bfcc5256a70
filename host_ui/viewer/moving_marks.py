"""The animated marks of the topology view. Each shows one received frame in slow motion.

A broadcast is drawn as one mark per possible receiver. These marks fade before they arrive, because
the host does not know which nodes received the frame.
"""

import math
from collections import deque
from collections.abc import Callable, Iterable, Iterator

from PyQt6.QtCore import QPointF, QRectF
from PyQt6.QtGui import QColor, QPainter, QPen, QPolygonF

from raftnow.host_ui.model.events import Mark
from raftnow.host_ui.model.style import FRAME_SIGNS
from raftnow.host_ui.viewer import theme
from raftnow.raft.message import FIRST_CLIENT_ID

MOVING_MS = 450  # animation time; a real transmission takes about a millisecond
MARKS_MAX = 600  # beyond this, the oldest marks are dropped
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


class MovingMarks:
    """The marks that are currently in flight. Each takes `lasts_ms` of the displayed time."""

    def __init__(self, lasts_ms: int = MOVING_MS) -> None:
        self._marks = deque(maxlen=MARKS_MAX)  # (Mark, receiver), the oldest first
        self._lasts_ms = lasts_ms
        self.motion = True  # False: animation is off
        self.beats = True  # False: show only the marks that are `loaded`

    def clear(self) -> None:
        """Remove all marks."""
        self._marks.clear()

    def start(self, marks: Iterable[Mark], receivers: Callable[[int], Iterable[int]]) -> None:
        """Start animating `marks`. A broadcast moves towards each node in `receivers(sender)`."""
        for mark in marks:
            if self.beats or mark.loaded:
                targets = receivers(mark.src) if mark.dst is None else (mark.dst,)
                self._marks.extend((mark, node) for node in targets if node != mark.src)

    def at(
        self, now_ms: float, boxes: dict[int, QRectF], reach: float = REACH
    ) -> Iterator[tuple[Mark, QPointF, float]]:
        """Yield (mark, position, opacity from 0 to 1) for each mark in flight between the boxes.

        Args:
            now_ms: The displayed time.
            boxes: Maps each node id to its card. FIRST_CLIENT_ID stands for all clients.
            reach: The radius of a mark in px. No mark touches a box.
        """
        while self._marks and now_ms - self._marks[0][0].at_ms >= self._lasts_ms:
            self._marks.popleft()
        edge = 2.5 * reach
        boxes = {node: box.adjusted(-edge, -edge, edge, edge) for node, box in boxes.items()}
        for mark, target in self._marks:
            one, other = (boxes.get(min(node, FIRST_CLIENT_ID)) for node in (mark.src, target))
            done = (now_ms - mark.at_ms) / self._lasts_ms
            if one is None or other is None or not 0 <= done < 1:
                continue
            way = other.center() - one.center()
            start, end = _share_inside(one, way), 1 - _share_inside(other, way)
            flown = (done if self.motion else STANDS_AT) * (1 if mark.dst is not None else 0.85)
            # Offset sideways, so that marks in opposite directions do not overlap.
            beside = QPointF(-way.y(), way.x()) * (reach / max(1, math.hypot(way.x(), way.y())))
            point = one.center() + way * (start + flown * (end - start))
            if not any(box.contains(point) for box in boxes.values() if box not in (one, other)):
                yield mark, point + beside, min(1.0, (1 - done) / FADING) if self.motion else 1.0


def _share_inside(box: QRectF, way: QPointF) -> float:
    """Return the share of `way` that is inside `box`, if it begins at the box's centre."""
    return 0.5 / max(abs(way.x()) / box.width(), abs(way.y()) / box.height(), 1)
