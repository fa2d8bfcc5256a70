"""The peripherals of simulated nodes: lamps, and buttons and sliders operated by mouse."""

from collections.abc import Callable
from math import isqrt
from typing import NamedTuple

from PyQt6.QtCore import QPointF, QRectF, QSizeF, Qt
from PyQt6.QtGui import QColor, QFontMetricsF, QImage, QPainter, QPen

from raftnow.host_ui.client.store_text import shorten
from raftnow.host_ui.model.scene import RANGES, SceneNode, caption_of, label_of, range_of
from raftnow.host_ui.viewer.theme import look

# Every part except a display is this many px high.
PART_HEIGHT = 28
GAP = 12
LED_PITCH = 14  # px between adjacent LEDs of a strip
LIGHTS_MAX = 12  # Only this many LEDs of a strip are drawn.
SLIDER_WIDTH = 64  # the width of a slider in px
ROW_MAX = 8  # With more parts in one row, they would be too small to operate.
DISPLAY_WIDTH = 128
BEZEL = 3
# The user can operate these kinds of parts.
INPUT_KINDS = ("button", *RANGES)
TOOLTIPS = {
    "lamp": "an output",
    "lights": "coloured lights",
    "display": "an SSD1306 display on I2C",
    "button": "a button\nclick to press it; Shift-click to keep it pressed",
    "slider": "the voltage that an ADC measures\ndrag to change it",
    "thermometer": "the temperature\ndrag to change it",
}


class _Area(NamedTuple):
    """The `box` on screen in which the mouse hits a `part` of `node`."""

    box: QRectF
    node: int
    part: dict


class Parts:
    """Paints peripherals and handles mouse input on them.

    Args:
        touch: Called as `touch(node, pin, value)` when the user operates a button or slider.
    """

    def __init__(self, touch: Callable[[int, int, float], object]) -> None:
        self._touch = touch
        self._areas: list[_Area] = []
        # This is the part that the mouse is holding.
        self._held: _Area | None = None
        # This is the height of a part's caption. A click on the caption counts as a click on the
        # part.
        self._caption_px = 0.0
        # This is True if the button stays latched after the click.
        self._is_latched = False

    def begin(self) -> None:
        """Clear the hit areas before a repaint."""
        self._areas.clear()

    def paint(self, painter: QPainter, card: SceneNode, top: QPointF) -> None:
        """Draw the parts of a node in rows, centred below `top`."""
        metrics = QFontMetricsF(painter.font())
        # `m11` is the painter's scale factor.
        self._caption_px = metrics.height() * painter.transform().m11()
        for row in _rows(card.parts):
            left = top.x() - size_of(row, metrics).width() / 2
            for part in row:
                width = _full_width(part, metrics)
                part_left = left + (width - _width(part)) / 2
                box = QRectF(part_left, top.y(), _width(part), _height(part))
                paint_part = getattr(self, "_paint_" + part["kind"])
                paint_part(painter, box, part)

                painter.setPen(QColor(look.dim))
                caption_box = QRectF(left - 1, box.bottom() + 1, width + 2, metrics.height())
                painter.drawText(caption_box, Qt.AlignmentFlag.AlignCenter, _caption(part))

                # Remember where the part is on screen, for mouse clicks.
                self._areas.append(_Area(painter.transform().mapRect(box), card.node_id, part))
                left += width + GAP
            top = top + QPointF(0, size_of(row, metrics).height())

    def _paint_lamp(self, painter: QPainter, box: QRectF, part: dict) -> None:
        _draw_lamp(painter, box.center(), PART_HEIGHT / 2 - 3, QColor(look.light), part["level"])

    def _paint_lights(self, painter: QPainter, box: QRectF, part: dict) -> None:
        """Paint an LED strip. Each LED is a lamp with its colour and its brightness."""
        for number, colour in enumerate(part["colours"][:LIGHTS_MAX]):
            # An RGBW LED has a fourth channel, white, which adds to the other three.
            red, green, blue, *white = colour
            channels = [min(255, level + sum(white)) for level in (red, green, blue)]
            brightest = max(channels)
            # Scale the colour to full brightness, because `_draw_lamp` dims it.
            full_colour = QColor()
            if brightest:
                full_colour = QColor(*(255 * level // brightest for level in channels))

            middle = QPointF(box.left() + LED_PITCH * (number + 0.5), box.center().y())
            # Brightness perception is nonlinear: a tenth of the power still looks bright.
            brightness = (brightest / 255) ** 0.5
            radius = LED_PITCH / 2 - 2
            _draw_lamp(painter, middle, radius, full_colour, brightness)

    def _paint_display(self, painter: QPainter, box: QRectF, part: dict) -> None:
        """Paint a monochrome display. Each of its rows is a hex string with one bit per pixel."""
        bits = bytes.fromhex("".join(part["rows"]))
        size = DISPLAY_WIDTH, len(part["rows"])
        bytes_per_row = DISPLAY_WIDTH // 8
        image = QImage(bits, *size, bytes_per_row, QImage.Format.Format_Mono)
        image.setColorTable([QColor("black").rgb(), QColor("white").rgb()])

        painter.setPen(QPen(QColor(look.dim), 1.4))
        painter.setBrush(QColor("black"))
        painter.drawRoundedRect(box, BEZEL, BEZEL)

        # Scaling down without smoothing would drop whole rows of pixels.
        is_scaled_down = painter.transform().m11() < 1
        painter.setRenderHint(painter.RenderHint.SmoothPixmapTransform, is_scaled_down)
        painter.drawImage(box.adjusted(BEZEL, BEZEL, -BEZEL, -BEZEL), image)

    def _paint_button(self, painter: QPainter, box: QRectF, part: dict) -> None:
        painter.setPen(QPen(QColor(look.dim), 1))
        painter.setBrush(QColor(look.field))
        painter.drawRoundedRect(box, 6, 6)
        painter.setPen(Qt.PenStyle.NoPen)
        painter.setBrush(QColor(look.accent))
        inset = 8 if part["value"] else 5  # A pressed button looks smaller.
        radius = PART_HEIGHT / 2 - inset
        painter.drawEllipse(box.center(), radius, radius)

    def _paint_slider(self, painter: QPainter, box: QRectF, part: dict) -> None:
        minimum, maximum = range_of(part) or (0, 1)
        share = (part["value"] - minimum) / (maximum - minimum)
        share = min(max(0.0, share), 1.0)  # The knob stays on the track.
        middle = box.center().y()
        painter.setPen(QPen(QColor(look.dim), 3))
        painter.drawLine(QPointF(box.left(), middle), QPointF(box.right(), middle))
        painter.setPen(QPen(QColor(look.text), 1.4))
        painter.setBrush(QColor(look.accent))
        painter.drawEllipse(QPointF(box.left() + share * box.width(), middle), 6, 6)

    _paint_thermometer = _paint_slider

    # Mouse.

    def _area_at(self, point: QPointF) -> _Area | None:
        """Return the area of the part at `point`.

        A point on the part's caption, or within 4 px of the part, also counts as a hit.
        """
        for area in self._areas:
            if area.box.adjusted(-4, -4, 4, self._caption_px).contains(point):
                return area
        return None

    def press(self, point: QPointF, stays: bool = False) -> bool:
        """Handle a mouse press at `point`. With `stays`, a button stays down after the click.

        Returns:
            Whether there is a button or slider at `point`.
        """
        self._held = self._area_at(point)
        if self._held is None or self._held.part["kind"] not in INPUT_KINDS:
            self._held = None
            return False
        _, node, part = self._held
        if part["kind"] == "button":
            # Clicking a button that is already down releases it, even with `stays`.
            is_down = bool(part["value"])
            self._is_latched = stays and not is_down
            self._touch(node, part["pin"], 1)
        else:
            self.drag(point)  # The part is a slider, whose knob jumps to the mouse.
        return True

    def drag(self, point: QPointF) -> bool:
        """Handle a mouse move to `point`, and return whether a part is being held."""
        if self._held is None:
            return False
        box, node, part = self._held
        # A button has no range, so dragging it changes nothing.
        if limits := range_of(part):
            minimum, maximum = limits
            share = (point.x() - box.left()) / box.width()
            share = min(max(0.0, share), 1.0)  # The mouse may be beyond either end of the slider.
            value = minimum + share * (maximum - minimum)
            self._touch(node, part["pin"], round(value, 2))
        return True

    def release(self) -> None:
        """Handle a mouse release: let go of the held button, unless it is latched."""
        if self._held is not None and self._held.part["kind"] == "button" and not self._is_latched:
            self._touch(self._held.node, self._held.part["pin"], 0)
        self._held = None

    def tip_at(self, point: QPointF) -> str:
        """Return the tooltip for `point`, or "" if there is none."""
        area = self._area_at(point)
        if area is None:
            return ""
        part = area.part
        # The controls of the user's own hardware have negative pin numbers.
        if part["pin"] < 0:
            return "part of your own hardware\n" + ("drag it" if range_of(part) else "click it")
        return f"pin {part['pin']}: {TOOLTIPS[part['kind']]}"


def size_of(parts: list[dict], metrics: QFontMetricsF) -> QSizeF:
    """Return the size in px of the rows of `parts`, with their captions."""
    width = 0.0
    height = 0.0
    for row in _rows(parts):
        gaps_width = GAP * (len(row) - 1)
        row_width = sum(_full_width(part, metrics) for part in row) + gaps_width
        width = max(width, row_width)
        caption_height = metrics.height() + 4
        height += max(map(_height, row)) + caption_height
    return QSizeF(width, height)


def _caption(part: dict) -> str:
    return f"{shorten(caption_of(part))} {label_of(part)}".strip()


def _full_width(part: dict, metrics: QFontMetricsF) -> float:
    """Return the width in px of `part` or of its caption, whichever is wider."""
    return max(_width(part), metrics.horizontalAdvance(_caption(part)))


def _rows(parts: list[dict]) -> list[list[dict]]:
    """Split `parts` into rows.

    A part with a negative pin number is a control of the user's own hardware. If there are too many
    of these for one row, they are arranged in a square, like a keypad.
    """
    own_controls = [part for part in parts if part["pin"] < 0]
    if len(own_controls) <= ROW_MAX:
        return _split(parts, ROW_MAX)
    on_pins = [part for part in parts if part not in own_controls]
    square_side = isqrt(len(own_controls))
    return _split(on_pins, ROW_MAX) + _split(own_controls, square_side)


def _split(parts: list[dict], size: int) -> list[list[dict]]:
    """Split `parts` into rows of at most `size`."""
    return [parts[at : at + size] for at in range(0, len(parts), size)]


def _height(part: dict) -> int:
    """Return the height of `part` in px, without its caption. A display takes 1 px per row."""
    return len(part["rows"]) + 2 * BEZEL if part["kind"] == "display" else PART_HEIGHT


def _width(part: dict) -> int:
    if part["kind"] == "display":
        return DISPLAY_WIDTH + 2 * BEZEL
    if part["kind"] == "lights":
        return LED_PITCH * min(len(part["colours"]), LIGHTS_MAX)
    return SLIDER_WIDTH if part["kind"] in RANGES else PART_HEIGHT


def _draw_lamp(
    painter: QPainter, middle: QPointF, radius: float, colour: QColor, level: float
) -> None:
    """Draw a lamp with the brightness `level`, 0 to 1. Its outline is always visible."""
    if level > 0:
        glow = QColor(colour)
        glow.setAlphaF(0.35 * level)
        painter.setPen(Qt.PenStyle.NoPen)
        painter.setBrush(glow)
        painter.drawEllipse(middle, 1.5 * radius, 1.5 * radius)

    painter.setPen(QPen(QColor(look.text if level > 0 else look.dim), 1.4))
    painter.setBrush(QColor(look.window))
    painter.drawEllipse(middle, radius, radius)
    if level > 0:
        inner = QColor(colour)
        inner.setAlphaF(0.25 + 0.75 * level)
        painter.setBrush(inner)
        painter.drawEllipse(middle, radius, radius)
