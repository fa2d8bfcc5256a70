"""The Plot panel: the value of one numeric key over time."""

from collections import deque

from PyQt6.QtCore import QPointF, QRectF, Qt
from PyQt6.QtGui import QColor, QPainter, QPainterPath, QPen
from PyQt6.QtWidgets import QGridLayout, QWidget

from raftnow.client.observer.timeline.series import Point
from raftnow.client.text.store_text import Key, key_label, natural_order
from raftnow.firmware.store.text import format_text
from raftnow.host_ui.presentation.player import Player
from raftnow.host_ui.viewer.panels.time_chart import TimeChart
from raftnow.host_ui.viewer.widgets import theme
from raftnow.host_ui.viewer.widgets.choice import Choice
from raftnow.host_ui.viewer.widgets.theme import look


class Curve(TimeChart):
    """A step plot of `key`, scaled to the lowest and the highest value in view."""

    def __init__(self, player: Player) -> None:
        super().__init__(player, "Plot", span_s=60)
        self.key: Key | None = None
        self._left = 0.0  # the width in px of the labels on the left

    def left_px(self) -> float:
        return self._left

    def steps(self) -> list[tuple[float, float, float]]:
        """Return (start ms, end ms, value) for each value in view."""
        series = self.player.timeline.series
        return [] if self.key is None else series.steps(self.key, *self.time_range())

    def refresh(self) -> None:
        """Make space for the labels of the values, and repaint."""
        labels = [format_text(value) for value in _lowest_and_highest(self.steps())]
        widths = [self.fontMetrics().horizontalAdvance(label) for label in labels]
        self._left = max(widths, default=0) + 2 * theme.GAP
        self.update()

    def paint_data(self, painter: QPainter) -> None:
        steps = self.steps()
        line_height = self.fontMetrics().height()
        if not steps:
            text = "No number to plot. Write one to the store."
            painter.drawText(self.rect(), Qt.AlignmentFlag.AlignCenter, text)
            return
        lowest, highest = _lowest_and_highest(steps)

        def y_of(value: float) -> float:
            """Return the y in px of `value`. A constant curve lies at half height."""
            share_from_top = (highest - value) / (highest - lowest) if highest > lowest else 0.5
            margin = line_height / 2  # The labels need this space above and below the curve.
            curve_height = self.bottom_px() - 2 * margin
            return margin + share_from_top * curve_height

        # Draw a labelled grid line at the lowest and at the highest value.
        for value in (lowest, highest):
            y = y_of(value)
            painter.setPen(QColor(look.line))
            painter.drawLine(QPointF(self._left, y), QPointF(self.width(), y))
            painter.setPen(QColor(look.dim))
            box = QRectF(0, y - line_height / 2, self._left - theme.GAP, line_height)
            painter.drawText(box, Qt.AlignmentFlag.AlignRight, format_text(value))

        # Draw the values as a step curve.
        path = QPainterPath()
        x_of = self.axis()
        previous_end_ms = None
        for start_ms, end_ms, value in steps:
            start = QPointF(x_of(start_ms), y_of(value))
            if start_ms == previous_end_ms:
                path.lineTo(start)
            else:
                path.moveTo(start)  # Leave a gap where the key held no numeric value.
            path.lineTo(x_of(end_ms), start.y())
            previous_end_ms = end_ms
        painter.strokePath(path, QPen(QColor(look.good), 2))


def _lowest_and_highest(steps: list[tuple[float, float, float]]) -> tuple[float, ...]:
    """Return the lowest and the highest value, or () if there are no steps."""
    values = [value for _, _, value in steps]
    return (min(values), max(values)) if values else ()


class PlotPanel(QWidget):
    """The curve, and a list from which to choose its key."""

    def __init__(self, player: Player) -> None:
        super().__init__()
        self.setAttribute(Qt.WidgetAttribute.WA_StyledBackground)
        self._keys: list[Key] = []
        self.curve = Curve(player)
        self.choice = Choice("key to plot")
        self.choice.activated.connect(lambda row: self.choose(self._keys[row]))
        layout = QGridLayout(self)
        layout.setContentsMargins(theme.MARGIN, 0, theme.GAP, 0)
        layout.addWidget(self.choice, 0, 0, Qt.AlignmentFlag.AlignLeft)
        layout.addWidget(self.curve.span, 0, 1, Qt.AlignmentFlag.AlignRight)
        layout.addWidget(self.curve, 1, 0, 1, 2)
        layout.setRowStretch(1, 1)

    @property
    def _points(self) -> dict[Key, deque[Point]]:
        return self.curve.player.timeline.series.points

    def choose(self, key: Key) -> None:
        """Plot `key`, if it has had a numeric value."""
        if key in self._points:
            self.curve.key = key
            self.refresh()

    def refresh(self) -> None:
        """Update the list of keys and the curve. By default, plot the key that changed last."""
        keys = sorted(self._points, key=natural_order)
        if keys != self._keys:
            self._keys = keys
            self.choice.clear()
            self.choice.addItems(map(key_label, keys))

        if self.curve.key not in keys:
            self.curve.key = max(keys, key=self._changed_ms, default=None)
        if self.curve.key is not None:
            self.choice.setCurrentIndex(keys.index(self.curve.key))
        self.choice.setVisible(bool(keys))
        self.curve.refresh()

    def _changed_ms(self, key: Key) -> int:
        """Return the time at which `key` last changed."""
        at_ms, _ = self._points[key][-1]
        return at_ms
