"""The base class of the charts over time: their time axis, zooming, and seeking by a click."""

import math
from collections.abc import Callable

from PyQt6.QtCore import QPointF, QSize, Qt, pyqtSignal
from PyQt6.QtGui import QColor, QKeyEvent, QMouseEvent, QPainter, QPen, QWheelEvent

from raftnow.client.observer.timeline.output import clock_time
from raftnow.host_ui.presentation.player import Player
from raftnow.host_ui.viewer.widgets import theme
from raftnow.host_ui.viewer.widgets.choice import Choice
from raftnow.host_ui.viewer.widgets.drawing import Canvas
from raftnow.host_ui.viewer.widgets.theme import look

SPANS_S = (2, 5, 10, 30, 60, 120, 300, 600, 1800, 3600)  # the zoom levels, before "all"
_DAY_S = 86_400
TICKS_S = (1, *SPANS_S, 3 * 3600, 6 * 3600, 12 * 3600)  # between labels, or else whole days
TICK = 4  # px


class TimeChart(Canvas):
    """A chart over the timeline of `player`. A subclass implements `paint_data` and `left_px`.

    Emits `moved(ms)` when the user clicks a time.

    Attributes:
        span: Chooses the zoom, as the mouse wheel and the Up and Down keys do. The chart's panel
            places it.
    """

    moved = pyqtSignal(object)

    def __init__(self, player: Player, name: str, span_s: int) -> None:
        super().__init__()
        self.player = player
        self.span = Choice("time span")
        for seconds in SPANS_S:
            self.span.addItem(f"{seconds} s" if seconds < 60 else f"{seconds // 60} min", seconds)
        self.span.addItem("fit all", math.inf)
        self.span.setCurrentIndex(SPANS_S.index(span_s))
        self.span.setToolTip("How much time the chart shows. The mouse wheel zooms too.")
        self.span.setFocusPolicy(Qt.FocusPolicy.TabFocus)  # It would take Space from the window.
        self.span.currentIndexChanged.connect(lambda: self.update())
        self.setFocusPolicy(Qt.FocusPolicy.StrongFocus)
        self.setMinimumHeight(80)
        self.setAccessibleName(name)
        self.setAccessibleDescription("The Events panel shows the same information as text")

    def sizeHint(self) -> QSize:
        return QSize(300, 180)

    def paint_data(self, painter: QPainter) -> None:
        """Draw the contents, above `bottom_px`."""
        raise NotImplementedError

    def left_px(self) -> float:
        """Return the width of the labels on the left."""
        raise NotImplementedError

    # Geometry.

    def bottom_px(self) -> float:
        """Return the y position of the time axis."""
        return self.height() - self.fontMetrics().height() - 2 * TICK

    def time_range(self) -> tuple[float, float]:
        """Return the visible time range (first, last) in ms."""
        player = self.player
        timeline = self.player.timeline
        kept_ms = max(1, timeline.last_ms - timeline.first_ms)
        span_ms = min(self.span.currentData() * 1000, kept_ms)

        # A third of the range lies after the playback position.
        last_ms = player.at_ms + span_ms // 3
        # Shift the range if it would begin before the timeline, or end after it.
        last_ms = max(last_ms, timeline.first_ms + span_ms)
        last_ms = min(last_ms, timeline.last_ms)
        return last_ms - span_ms, last_ms

    def axis(self) -> Callable[[float], float]:
        """Return a function that gives the x position of a time, in px."""
        first_ms, last_ms = self.time_range()
        left = self.left_px()
        px_per_ms = self._plot_width() / (last_ms - first_ms)
        return lambda ms: left + (ms - first_ms) * px_per_ms

    def ms_at(self, x: float) -> int:
        """Return the time at the position `x`, in ms."""
        first_ms, last_ms = self.time_range()
        span_ms = last_ms - first_ms
        offset_px = x - self.left_px()
        return int(first_ms + offset_px * span_ms / self._plot_width())

    def _plot_width(self) -> float:
        """Return the width of the plot area, in px."""
        return max(1.0, self.width() - self.left_px() - theme.MARGIN)

    def ticks(self) -> list[tuple[float, str]]:
        """Return (x position, time of day) for each axis label that fits within the widget."""
        first_ms, last_ms = self.time_range()
        wall_ms = self.player.timeline.wall_ms

        # Choose the shortest interval at which the labels do not touch.
        label_width = self.fontMetrics().horizontalAdvance("00:00:00")
        spacing_px = 1.6 * label_width
        ms_per_px = (last_ms - first_ms) / self._plot_width()
        interval_min_s = spacing_px * ms_per_px / 1000
        days_s = _DAY_S * math.ceil(interval_min_s / _DAY_S)
        interval_s = min((s for s in TICKS_S if s >= interval_min_s), default=days_s)
        interval_ms = 1000 * interval_s

        # The labels fall on multiples of the interval in Unix time. Adding `wall_ms` converts the
        # timeline's time to Unix time.
        first_unix_ms = math.ceil((first_ms + wall_ms) / interval_ms) * interval_ms
        last_unix_ms = int(last_ms + wall_ms)

        ticks = []
        x_of = self.axis()
        for unix_ms in range(first_unix_ms, last_unix_ms + 1, interval_ms):
            x = x_of(unix_ms - wall_ms)
            if label_width / 2 <= x <= self.width() - label_width / 2:
                ticks.append((x, clock_time(unix_ms, with_ms=False)))
        return ticks

    def paint(self, painter: QPainter) -> None:
        """Draw the time axis, the chart's contents, and a line at the playback position."""
        bottom = self.bottom_px()
        metrics = self.fontMetrics()
        painter.setPen(QColor(look.dim))
        painter.drawLine(QPointF(self.left_px(), bottom), QPointF(self.width(), bottom))
        for x, text in self.ticks():
            painter.drawLine(QPointF(x, bottom), QPointF(x, bottom + TICK))
            left = x - metrics.horizontalAdvance(text) / 2
            painter.drawText(QPointF(left, bottom + TICK + metrics.ascent()), text)

        self.paint_data(painter)
        x = self.axis()(self.player.at_ms)
        painter.setPen(QPen(QColor(look.text), 2))
        painter.drawLine(QPointF(x, 0), QPointF(x, bottom))

    # Qt event handlers.

    def wheelEvent(self, event: QWheelEvent) -> None:
        """Zoom in when the wheel turns up, and out when it turns down."""
        self.zoom(-1 if event.angleDelta().y() > 0 else 1)

    def keyPressEvent(self, event: QKeyEvent) -> None:
        if event.key() in (Qt.Key.Key_Up, Qt.Key.Key_Down):
            self.zoom(-1 if event.key() == Qt.Key.Key_Up else 1)
        else:
            super().keyPressEvent(event)

    def zoom(self, steps: int) -> None:
        """Zoom out by `steps`, or in if it is negative."""
        self.span.setCurrentIndex(max(0, min(self.span.currentIndex() + steps, len(SPANS_S))))

    def mousePressEvent(self, event: QMouseEvent) -> None:
        """Ask to move the playback position to the time that was clicked."""
        self.moved.emit(self.ms_at(event.position().x()))
