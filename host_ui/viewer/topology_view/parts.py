"""The peripherals of simulated nodes: lamps, and buttons and sliders operated by mouse.

Sizes are in px before the card is magnified.
"""

import re
from collections.abc import Callable, Iterator
from dataclasses import replace
from math import isqrt
from typing import NamedTuple

from PyQt6.QtCore import QLineF, QPointF, QRectF, QSizeF, Qt
from PyQt6.QtGui import QColor, QImage, QPainter, QRadialGradient

from raftnow.client.protocol.simulated import INPUT_KINDS, Part
from raftnow.client.text.store_text import shorten
from raftnow.host_ui.presentation.cards import SceneNode
from raftnow.host_ui.presentation.part_labels import (
    RANGES,
    caption_of,
    label_of,
    range_of,
    servo_degrees,
)
from raftnow.host_ui.viewer.widgets.drawing import (
    CENTRE,
    centred,
    draw_box,
    draw_circle,
    draw_line,
    draw_text,
    pen_of,
    set_style,
    text_width,
)
from raftnow.host_ui.viewer.widgets.theme import colour

HEIGHT = 28  # of every part but a display
GAP = 8
TEXT_PX = 12
ROW_WIDTH_MAX = 230
KEYPAD_MIN = 9  # From this many on, the user's own buttons are arranged in a square.
LAMP_WIDTH = 30
# A lamp whose name has one of these words shines in that colour.
LAMP_COLOURS = {"red": "#ff4438", "green": "#2fe060", "blue": "#3d8bff", "orange": "#ff9420"}
LED_PITCH = 14
LIGHTS_MAX = 12  # Further LEDs of a strip are not drawn.
SLIDER_WIDTH = 70
DISPLAY_WIDTH = 128
BEZEL = 3
TOOLTIPS = {
    "lamp": "an output",
    "lights": "coloured lights",
    "display": "an SSD1306 display on I2C",
    "button": "a button\nclick to press it; Shift-click to keep it pressed",
    "slider": "the voltage that an ADC measures\ndrag to change it",
    "thermometer": "the temperature\ndrag to change it",
}


class Area(NamedTuple):
    """The `box` on screen in which the mouse hits a `part` of `node`."""

    box: QRectF
    node: int
    part: Part


class Parts:
    """Paints peripherals and handles mouse input on them.

    The view lags behind the nodes, so the part that the user holds is drawn as the user has set it.

    Args:
        touch: Called as `touch(node, pin, value)` when the user operates a button or slider.

    Attributes:
        areas: The parts that were painted last.
    """

    def __init__(self, touch: Callable[[int, int, float], object]) -> None:
        self.areas: list[Area] = []
        self._touch = touch
        self._held: Area | None = None
        self._held_value = 0.0
        self._is_latched = False  # whether the held button stays down after the click

    def paint(self, painter: QPainter, node: SceneNode, top_left: QPointF) -> None:
        """Draw the parts of `node` in rows, from `top_left` on."""
        for part, box in _arranged(node.parts):
            box.translate(top_left)
            held = self._held
            if held and (held.node, held.part.pin) == (node.node_id, part.pin):
                part = replace(part, value=self._held_value)

            own_box = QRectF(box.topLeft(), QSizeF(_own_width(part), box.height()))
            _PAINTERS[part.kind](painter, own_box, part)
            if part.kind not in ("button", "display"):
                caption_box = box.adjusted(own_box.width() + 5, 0, 1, 0)
                draw_text(painter, caption_box, _caption(part), "dim", TEXT_PX)
            self.areas.append(Area(painter.transform().mapRect(own_box), node.node_id, part))

    def _area_at(self, point: QPointF) -> Area | None:
        return next((a for a in self.areas if a.box.adjusted(-3, -3, 3, 3).contains(point)), None)

    def press(self, point: QPointF, stays: bool = False) -> bool:
        """Handle a mouse press at `point`. With `stays`, a button stays down after the click.

        Returns:
            Whether there is a button or slider at `point`.
        """
        area = self._area_at(point)
        self._held = area if area and area.part.kind in INPUT_KINDS else None
        if self._held is None:
            return False
        if self._held.part.kind == "button":
            # Clicking a button that is already down releases it, even with `stays`.
            self._is_latched = stays and not self._held.part.value
            self._set(1)
        else:
            self.drag(point)  # A slider's knob jumps to the mouse.
        return True

    def drag(self, point: QPointF) -> bool:
        """Handle a mouse move to `point`, and return whether a part is being held."""
        if self._held is None:
            return False
        box, _, part = self._held
        if limits := range_of(part):
            minimum, maximum = limits
            share = min(max(0.0, (point.x() - box.left()) / box.width()), 1.0)
            self._set(round(minimum + share * (maximum - minimum), 2))
        return True

    def release(self) -> None:
        """Handle a mouse release: let go of the held button, unless it is latched."""
        if self._held is not None and self._held.part.kind == "button" and not self._is_latched:
            self._set(0)
        self._held = None

    def _set(self, value: float) -> None:
        assert self._held is not None
        self._held_value = value
        self._touch(self._held.node, self._held.part.pin, value)

    def tip_at(self, point: QPointF) -> str:
        """Return the tooltip for `point`, or "" if there is none."""
        area = self._area_at(point)
        if area is None:
            return ""
        part = area.part
        if part.tip:
            return part.tip
        # The controls of the user's own hardware have negative pin numbers.
        if part.pin < 0:
            return "part of your own hardware\n" + ("drag it" if range_of(part) else "click it")
        return f"pin {part.pin}: {TOOLTIPS[part.kind]}"


# Layout.


def size_of(parts: list[Part]) -> QSizeF:
    """Return the size of the rows of `parts`, with their captions."""
    boxes = [box for _, box in _arranged(parts)]
    right = max((box.right() for box in boxes), default=0)
    return QSizeF(right, max((box.bottom() for box in boxes), default=0))


def _arranged(parts: list[Part]) -> Iterator[tuple[Part, QRectF]]:
    """Yield each part with its box, which includes its caption."""
    keys = [part for part in parts if part.pin < 0 and part.kind == "button"]
    row_starts = keys[:: isqrt(len(keys))] if len(keys) >= KEYPAD_MIN else []
    left = top = bottom = 0.0
    for part in parts:
        width = _own_width(part) + _caption_width(part)
        if left and (left + width > ROW_WIDTH_MAX or part in row_starts):
            left = 0
            top = bottom + GAP / 2
        height = len(part.rows) + 2 * BEZEL if part.kind == "display" else HEIGHT
        yield part, QRectF(left, top, width, height)
        left += width + GAP
        bottom = max(bottom, top + height)


def _caption(part: Part) -> str:
    return f"{shorten(caption_of(part))} {label_of(part)}".strip()


def _caption_width(part: Part) -> float:
    """Return the width of the caption beside `part`, which does not change with its value."""
    if part.kind in ("button", "display"):
        return 0
    has_value = part.hz is not None or part.kind in RANGES
    widest = shorten(caption_of(part)) + (" 0000.0" if has_value else "")
    return text_width(widest, TEXT_PX) + 6


def _own_width(part: Part) -> float:
    kind = part.kind
    if kind == "display":
        return DISPLAY_WIDTH + 2 * BEZEL
    if kind == "lights":
        return LED_PITCH * min(len(part.colours), LIGHTS_MAX)
    if kind == "button":
        return max(HEIGHT, text_width(_caption(part), TEXT_PX) + 22)
    return SLIDER_WIDTH if kind in RANGES else LAMP_WIDTH


# Painting.


def _paint_lamp(painter: QPainter, box: QRectF, part: Part) -> None:
    """Paint an output: as a servo's arm if it gets a servo's pulses, and otherwise as a lamp."""
    if (degrees := servo_degrees(part)) is not None:
        axle = box.center() + QPointF(0, 6)
        set_style(painter, "field", pen_of("edge", 1.2))
        painter.drawPie(centred(axle, QSizeF(LAMP_WIDTH, LAMP_WIDTH)), 0, 180 * 16)
        tip = QLineF.fromPolar(LAMP_WIDTH / 2, 180 - degrees).p2()
        draw_line(painter, axle, axle + tip, pen_of("text", 3))
        draw_circle(painter, axle, 3.5, "text")
        return
    words = re.findall("[a-z]+", part.name.lower())
    named = [QColor(LAMP_COLOURS[word]) for word in words if word in LAMP_COLOURS]
    _draw_lamp(painter, box.center(), 11, named[0] if named else colour("light"), part.level)


def _paint_lights(painter: QPainter, box: QRectF, part: Part) -> None:
    """Paint an LED strip. Each LED is a lamp with its colour and its brightness."""
    for number, led in enumerate(part.colours[:LIGHTS_MAX]):
        # An RGBW LED has a fourth channel, white, which adds to the other three.
        red, green, blue, *white = led
        channels = [min(255, level + sum(white)) for level in (red, green, blue)]
        brightest = max(channels)
        # Scale the colour to full brightness, because `_draw_lamp` dims it.
        full_colour = QColor(*(255 * level // max(1, brightest) for level in channels))
        middle = QPointF(box.left() + LED_PITCH * (number + 0.5), box.center().y())
        # To the eye, a tenth of the power still looks bright.
        _draw_lamp(painter, middle, LED_PITCH / 2 - 2, full_colour, (brightest / 255) ** 0.5)


def _paint_display(painter: QPainter, box: QRectF, part: Part) -> None:
    """Paint a monochrome display. Each of its rows is a hex string with one bit per pixel."""
    bits = bytes.fromhex("".join(part.rows))
    size = DISPLAY_WIDTH, len(part.rows)
    image = QImage(bits, *size, DISPLAY_WIDTH // 8, QImage.Format.Format_Mono)
    image.setColorTable([QColor("black").rgb(), QColor("white").rgb()])
    draw_box(painter, box, BEZEL, QColor("black"), pen_of("edge", 1.4))

    # Scaling down without smoothing would drop whole rows of pixels.
    is_scaled_down = painter.transform().m11() < 1
    painter.setRenderHint(painter.RenderHint.SmoothPixmapTransform, is_scaled_down)
    painter.drawImage(box.adjusted(BEZEL, BEZEL, -BEZEL, -BEZEL), image)


def _paint_button(painter: QPainter, box: QRectF, part: Part) -> None:
    is_down = part.value
    draw_box(painter, box, 6, "text" if is_down else "field", pen_of("edge", 1))
    draw_text(painter, box, _caption(part), "on_bright" if is_down else "text", TEXT_PX, CENTRE)


def _paint_slider(painter: QPainter, box: QRectF, part: Part) -> None:
    minimum, maximum = range_of(part) or (0, 1)
    share = min(max(0.0, (part.value - minimum) / (maximum - minimum)), 1.0)
    start = QPointF(box.left() + 3, box.center().y())
    track = QPointF(box.width() - 6, 0)
    draw_line(painter, start, start + track, pen_of("edge", 3))
    draw_circle(painter, start + track * share, 6, "text", pen_of("board", 1.5))


def _draw_lamp(
    painter: QPainter, middle: QPointF, radius: float, light: QColor, level: float
) -> None:
    """Draw a lamp with the brightness `level`, 0 to 1."""
    draw_circle(painter, middle, radius, "line", pen_of("edge", 1.2))
    if level > 0:
        glow = QRadialGradient(middle, 3 * radius)
        for share, opacity in ((0.3, 0.75), (0.55, 0.25), (1, 0)):
            light.setAlphaF(opacity * level)
            glow.setColorAt(share, light)
        painter.setPen(Qt.PenStyle.NoPen)
        painter.setBrush(glow)
        painter.drawEllipse(middle, 3 * radius, 3 * radius)
        light.setAlphaF(0.25 + 0.75 * level)
        draw_circle(painter, middle, radius, light, pen_of("copper", 1))


_PAINTERS = {
    "lamp": _paint_lamp,
    "lights": _paint_lights,
    "display": _paint_display,
    "button": _paint_button,
    "slider": _paint_slider,
    "thermometer": _paint_slider,
}
