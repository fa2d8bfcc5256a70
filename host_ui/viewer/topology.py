"""The topology view, which renders a host_ui.model.scene.Scene.

Each node is a card that holds all its labels and controls, so that frames have the space between
the cards to themselves. During a partition, each group has its own ring.
"""

import math
from collections.abc import Collection, Iterator
from itertools import combinations

from PyQt6.QtCore import QPointF, QRectF, QSizeF, Qt, pyqtSignal
from PyQt6.QtGui import QFont, QFontMetricsF, QMouseEvent, QPainter, QPaintEvent, QPen, QResizeEvent
from PyQt6.QtWidgets import QWidget

from raftnow.host_ui.client.names import TYPE_NAMES
from raftnow.host_ui.model.events import Mark
from raftnow.host_ui.model.journeys import HOP_MS
from raftnow.host_ui.model.lessons import FLIGHT_MS
from raftnow.host_ui.model.model import Model
from raftnow.host_ui.model.node_state import NodeState
from raftnow.host_ui.model.scene import (
    CROWD,
    FOLLOWS,
    GONE,
    LessonSceneBuilder,
    Scene,
    SceneBuilder,
    SceneNode,
    route_marks,
    sign_of,
    word_of,
)
from raftnow.host_ui.model.style import FRAME_SIGNS
from raftnow.host_ui.viewer import theme
from raftnow.host_ui.viewer.moving_marks import REACH, Flight, MovingMarks, paint_arrow, paint_sign
from raftnow.host_ui.viewer.parts import Parts, size_of
from raftnow.host_ui.viewer.theme import colour
from raftnow.raft.message import FIRST_CLIENT_ID

# These sizes are in px, before the cards are magnified.
PAD = 10  # the padding inside a card
# This is both the space between two cards and the margin of the view.
CARD_GAP = 24
SWITCH = QSizeF(40, 18)
TIMER_HEIGHT = 8
WIDTH_STEP = 8
# The cards are magnified if both sides of the view are longer than this.
ZOOM_AT_PX = 560
# This is the largest ratio of width to height for a ring of cards.
STRETCH = 1.4
# In each repaint, a node moves by this fraction of the remaining distance.
GLIDE_SHARE = 0.25
AS_TEXT = "The Nodes and Events panels show the same information as text"
LEFT = Qt.AlignmentFlag.AlignVCenter
CENTRE = Qt.AlignmentFlag.AlignCenter


class TopologyView(QWidget):
    """The widget that draws `model`. Call `show_moment` for each repaint.

    In a lesson, `shows` is `Lesson.shows`, and a frame is drawn only while it really is in flight.

    Attributes:
        boxes: {node id: its card, in px}. FIRST_CLIENT_ID has the client's, if that is shown.
        switches: {node id: its power switch, in px}.
    """

    picked = pyqtSignal(int)  # a node was clicked
    # The user has asked for a node's context menu. The argument is the position on the screen.
    menu_wanted = pyqtSignal(object)
    mark_picked = pyqtSignal(object)  # a Mark was clicked
    # The user has operated a peripheral. The arguments are the node, the pin and the value.
    touched = pyqtSignal(int, int, float)
    # The user has clicked a power switch. The arguments are the node and whether to switch it on.
    switched = pyqtSignal(int, bool)

    def __init__(self, model: Model, shows: Collection[str] = ()) -> None:
        super().__init__()
        self._model = model
        self._is_lesson = bool(shows)
        self.moving = MovingMarks(FLIGHT_MS if self._is_lesson else HOP_MS)
        # This counts the model's marks whose animation has started.
        self._started_marks = 0
        self._now_ms = 0.0
        self._builder = LessonSceneBuilder(shows) if self._is_lesson else SceneBuilder()
        self.scene: Scene = self._builder.show(model, 0)
        self._parts = Parts(self.touched.emit)
        # These are the sizes of the cards before `_zoom` is applied.
        self._sizes: dict[int, QSizeF] = {}
        self._zoom = 1.0
        self.boxes: dict[int, QRectF] = {}
        self.switches: dict[int, QRectF] = {}
        self.selected = None  # id of the selected node
        # At full speed, marks are not clickable, because a click would hit one only by accident.
        self.are_marks_clickable = False
        # `past` is the notice that is shown while the view is in the past.
        self.past: str | None = None
        self.painted = 0  # number of repaints

        self.setMinimumSize(320, 240)
        self.setMouseTracking(True)
        self.setFocusPolicy(Qt.FocusPolicy.StrongFocus)
        self.setAccessibleName("Nodes")
        self.setAccessibleDescription(AS_TEXT)
        self._arrange()

    def select(self, node: int) -> None:
        """Select `node` as the target of the Node menu."""
        self.selected = node
        self.setAccessibleDescription(f"Node {node} is selected. {AS_TEXT}")

    def show_moment(self, model: Model, now_ms: float, parts: dict | None = None) -> None:
        """Draw `model` at the time `now_ms`. See SceneBuilder.show for `parts`."""
        self._now_ms = now_ms
        if model is not self._model:
            # The player has replaced its model, as in a jump back in time. Restart the marks.
            self._model = model
            self.moving.clear()
            self._started_marks = 0

        # Build the scene first, because its groups decide which nodes a mark can fly to.
        self.scene = self._builder.show(model, now_ms, parts)
        self.moving.start(
            route_marks(model.marks_after(self._started_marks), model), self._receivers
        )
        self._started_marks = model.mark_count
        self._arrange()
        self.update()

    def _receivers(self, node: int) -> list[int]:
        """Return the nodes that can receive frames from `node`."""
        # Without a partition there are no groups, and all nodes are in reach.
        group = next((group for group in self.scene.groups if node in group), self.scene.nodes)
        present = [node_id for node_id, card in self.scene.nodes.items() if card.style != GONE]
        return [node_id for node_id in present if node_id in group]

    def is_gone(self, node: NodeState) -> bool:
        """Return whether `node` is switched off or silent."""
        return self._builder.is_gone(node)

    # Geometry, px.

    @property
    def _mark_radius(self) -> float:
        """The radius of a mark.

        Marks are small while heartbeats are shown, because the view is then crowded. Lessons are
        the exception, as they play slowly.
        """
        is_crowded = self.moving.beats and not self._is_lesson
        small = REACH * 1.2
        large = REACH * 2 * min(1, self._zoom)  # A large mark shrinks when the cards do.
        return small if is_crowded else max(small, large)

    def _card_size(self, scene_node: SceneNode) -> QSizeF:
        """Return the size of a node's card. The card does not shrink if the node is gone."""
        if scene_node.style == GONE and scene_node.node_id in self._sizes:
            return self._sizes[scene_node.node_id]

        metrics = QFontMetricsF(self.font())
        bold = QFontMetricsF(self._font(1.15, bold=True))
        parts = size_of(scene_node.parts, metrics)
        lines = _lines_of(scene_node)

        title_width = bold.horizontalAdvance(f"♛ {scene_node.title}")
        has_power_switch = scene_node.is_on is not None
        if has_power_switch:
            title_width += SWITCH.width() + PAD
        # Leave space for the longest role, so that the card keeps its width in an election.
        longest_role = ["pre-candidate, term 1"] if len(self.scene.nodes) <= CROWD else []
        line_widths = [metrics.horizontalAdvance(line) for line in lines + longest_role]
        width = max(title_width, parts.width(), *line_widths)
        # The width grows in steps, so that it does not change with each digit of a reading.
        width = math.ceil(width / WIDTH_STEP) * WIDTH_STEP

        height = bold.height() + len(lines) * (metrics.height() + 2)
        if scene_node.timer is not None:
            height += TIMER_HEIGHT
        if scene_node.parts:
            height += parts.height() + 4
        return QSizeF(width + 2 * PAD, height + 2 * PAD)

    def _arrange(self) -> None:
        """Move the cards towards their places, and zoom as far as possible without overlap."""
        nodes = self.scene.nodes
        line_height = self.fontMetrics().height()
        self._sizes = {node: self._card_size(scene_node) for node, scene_node in nodes.items()}
        card_width = max((size.width() for size in self._sizes.values()), default=1)
        card_height = max((size.height() for size in self._sizes.values()), default=1)

        # Each group has a column, in which its cards form a ring.
        column_width = self.width() / max(1, len(self.scene.groups))
        top = CARD_GAP
        if self.scene.groups or self.past:
            # Leave space for the groups' titles, or for the notice about the past.
            top += 2 * line_height
        legend_height = line_height
        ring_height = self.height() - top - CARD_GAP - legend_height
        ring_width = min(column_width - 2 * CARD_GAP, STRETCH * ring_height)
        zoom = self._largest_zoom(card_width, card_height, ring_width, ring_height)
        self._zoom = zoom

        # Place each card. Its `x` and `y` run from 0 to 1 across the ring of its group.
        boxes = {}
        for node, scene_node in nodes.items():
            group, x, y = scene_node.place
            ring_centre = QPointF((group + 0.5) * column_width, top + ring_height / 2)
            # The centre of a card stays half a card away from each edge of the ring.
            range_x = ring_width - zoom * card_width
            range_y = ring_height - zoom * card_height
            middle = ring_centre + QPointF((x - 0.5) * range_x, (y - 0.5) * range_y)
            if node in self.boxes and self.moving.motion:
                # The card glides: each call moves it GLIDE_SHARE of the remaining way.
                previous = self.boxes[node].center()
                middle = previous + (middle - previous) * GLIDE_SHARE
            boxes[node] = _centred(middle, self._sizes[node] * zoom)

        # The client is drawn near the centre of the view, unless it would overlap a card.
        middle = QPointF(self.width() / 2, top + 0.54 * ring_height)
        client = _centred(middle, QSizeF(5 * line_height, 2 * line_height) * zoom)
        if self.scene.has_client and not any(map(client.intersects, boxes.values())):
            boxes[FIRST_CLIENT_ID] = client
        self.boxes = boxes

    def _largest_zoom(
        self, card_width: float, card_height: float, ring_width: float, ring_height: float
    ) -> float:
        """Return the largest zoom that suits the view, and at which no two cards touch."""
        # In a view larger than ZOOM_AT_PX, the cards are enlarged. Each must still fit in the ring.
        shorter_side = min(self.width(), self.height())
        wanted = max(1, shorter_side / ZOOM_AT_PX)
        zoom = min(wanted, ring_width / card_width, ring_height / card_height)

        places = [scene_node.place for scene_node in self.scene.nodes.values()]
        for (group, x, y), (other_group, other_x, other_y) in combinations(places, 2):
            if group == other_group:
                # Two cards do not overlap if they are apart either horizontally or vertically.
                side_by_side = _zoom_that_separates(abs(x - other_x), ring_width, card_width)
                stacked = _zoom_that_separates(abs(y - other_y), ring_height, card_height)
                zoom = min(zoom, max(side_by_side, stacked))
        return zoom

    def resizeEvent(self, _event: QResizeEvent) -> None:
        # Forget where the cards were, so that they jump to their new places. If they glided, they
        # could be out of view for a moment.
        self.boxes = {}
        self._arrange()

    def node_at(self, point: QPointF) -> int | None:
        """Return the id of the node at `point`, or None."""
        return next((node for node in self.scene.nodes if self.boxes[node].contains(point)), None)

    def mark_at(self, point: QPointF) -> Mark | None:
        """Return the clickable `Mark` at `point`, or None."""
        if not self.are_marks_clickable:
            return None

        # Search backwards: if marks overlap, the last one is on top.
        for flight in reversed(list(self.marks_in_flight())):
            distance = (flight.position - point).manhattanLength()
            if distance < 3 * self._mark_radius:
                return flight.mark
        return None

    def marks_in_flight(self) -> Iterator[Flight]:
        """Yield each mark that is drawn."""
        return self.moving.flights_at(self._now_ms, self.boxes, self._mark_radius)

    # Painting.

    def paintEvent(self, _event: QPaintEvent) -> None:
        painter = QPainter(self)
        painter.setRenderHint(QPainter.RenderHint.Antialiasing)
        self.paint(painter)
        painter.end()
        self.painted += 1

    def paint(self, painter: QPainter) -> None:
        """Draw everything. The cards come last, so that nothing covers them."""
        painter.fillRect(self.rect(), colour("window"))
        painter.setPen(QPen(colour("line"), 2))
        for one, other in self.scene.links:
            painter.drawLine(self.boxes[one].center(), self.boxes[other].center())
        self._paint_groups(painter)
        shows_heartbeats = self.moving.beats
        if shows_heartbeats:
            self._paint_legend(painter)
        self._paint_marks(painter)

        if (client := self.boxes.get(FIRST_CLIENT_ID)) is not None:
            painter.setPen(QPen(colour("line"), 1.5))
            painter.setBrush(colour("panel"))
            painter.drawRoundedRect(client, client.height() / 2, client.height() / 2)
            _draw_text(painter, client, CENTRE, "client", "dim", self._font(self._zoom))

        self._parts.begin()
        self.switches = {}
        for node, scene_node in self.scene.nodes.items():
            painter.save()
            painter.translate(self.boxes[node].topLeft())
            painter.scale(self._zoom, self._zoom)
            self._paint_node(painter, scene_node, QRectF(QPointF(), self._sizes[node]))
            painter.restore()

        # While the view shows the past, draw a border in the warning colour, and a notice.
        if self.past:
            painter.setPen(QPen(colour("warn"), 4))
            painter.setBrush(Qt.BrushStyle.NoBrush)
            painter.drawRect(self.rect())
            _draw_text(
                painter, QRectF(0, 0, self.width(), 26), CENTRE, self.past, "warn", self.font()
            )

    def _font(self, scale: float, bold: bool = False) -> QFont:
        font = QFont(self.font())
        font.setPointSizeF(font.pointSizeF() * scale)
        font.setBold(bold)
        return font

    def _paint_marks(self, painter: QPainter) -> None:
        """Draw the marks. If no legend is shown, add a caption to each mark where one fits."""
        radius = self._mark_radius
        flights = list(self.marks_in_flight())
        occupied = list(self.boxes.values())
        occupied += [_centred(flight.position, QSizeF(2, 2) * radius) for flight in flights]

        for flight in flights:
            painter.setOpacity(flight.opacity)
            paint_arrow(painter, flight, radius)
            paint_sign(painter, sign_of(flight.mark), flight.position, radius)
            if self.moving.beats:
                # With heartbeats on, a legend explains the marks, so they get no captions.
                continue
            word = word_of(flight.mark)
            box = self._caption_box(flight, word)
            if not any(map(box.intersects, occupied)):
                occupied.append(box)
                _draw_text(painter, box, CENTRE, word, "text", self.font())
        painter.setOpacity(1)

    def _caption_box(self, flight: Flight, word: str) -> QRectF:
        """Return a box for `word` next to the mark. The link is on the mark's other side."""
        size = QFontMetricsF(self.font()).size(0, word)
        # `aside` is a unit vector at a right angle to the direction of flight.
        aside = QPointF(-flight.direction.y(), flight.direction.x())
        # This is the distance from the caption's centre to its edge, in the direction `aside`.
        half_extent = (abs(aside.x()) * size.width() + abs(aside.y()) * size.height()) / 2
        clearance = 1.6 * self._mark_radius
        return _centred(flight.position + aside * (half_extent + clearance), size)

    def _paint_groups(self, painter: QPainter) -> None:
        """Draw a title above each group of a partition, and a wall between the groups."""
        titles = self.scene.titles
        if not titles:
            return

        width = self.width() / len(titles)
        font = self._font(1.15, bold=True)
        if _max_text_width(titles, font) > width - 2 * PAD:
            # The titles are too wide: break them into two lines, and shrink the font to fit.
            titles = [title.replace(": ", ":\n") for title in titles]
            fitting_scale = 0.85 * width / _max_text_width(titles, self._font(1, bold=True))
            font = self._font(min(1, fitting_scale), bold=True)

        for number, title in enumerate(titles):
            box = QRectF(number * width, CARD_GAP, width, 2 * self.fontMetrics().height())
            _draw_text(painter, box, CENTRE, title, "text", font)
            if number > 0:
                painter.setPen(QPen(colour("bad"), 3, Qt.PenStyle.DashLine))
                painter.drawLine(box.topLeft(), QPointF(box.left(), self.height() - 2 * CARD_GAP))

    def _paint_legend(self, painter: QPainter) -> None:
        """Draw each kind of mark with its name, in a row at the bottom that shrinks to fit."""
        metrics = self.fontMetrics()
        widths = {name: metrics.horizontalAdvance(name) + 30 for name in FRAME_SIGNS}
        total = sum(widths.values())
        scale = min(1, self.width() / total)

        painter.save()
        painter.translate(self.width() / 2, self.height() - metrics.height())
        painter.scale(scale, scale)
        at = QPointF(-total / 2, 0)
        for name, width in widths.items():
            paint_sign(painter, name, at + QPointF(PAD, 0))
            box = _centred(at + QPointF(width / 2 + 5, 0), QSizeF(width, metrics.height()))
            _draw_text(painter, box, CENTRE, name, "dim", self.font())
            at += QPointF(width, 0)
        painter.restore()

    def _paint_node(self, painter: QPainter, scene_node: SceneNode, card: QRectF) -> None:
        """Draw a node's card: its title, its lines of text, its election timer and its parts."""
        self._paint_card(painter, scene_node, card)
        row = self._paint_title(painter, scene_node, card)

        for number, text in enumerate(_lines_of(scene_node)):
            row = QRectF(PAD, row.bottom() + 2, row.width(), self.fontMetrics().height())
            is_emphasized = number == 0 or text == scene_node.warning
            shade = scene_node.colour if is_emphasized else "dim"
            _draw_text(painter, row, LEFT, text, shade, self.font())

        if scene_node.timer is not None:
            bar = QRectF(PAD, row.bottom() + 4, row.width(), 4)
            painter.fillRect(bar, colour("line"))
            bar.setWidth(scene_node.timer * row.width())
            painter.fillRect(bar, colour("warn"))

        painter.setFont(self.font())
        self._parts.paint(painter, scene_node, QPointF(card.center().x(), row.bottom() + 8))

    def _paint_card(self, painter: QPainter, scene_node: SceneNode, card: QRectF) -> None:
        """Draw the card's background and outline. The selected card also gets a dotted border."""
        is_gone = scene_node.style == GONE
        is_plain = scene_node.style == FOLLOWS and not scene_node.warning
        outline = colour("line" if is_plain else scene_node.colour)
        pen = QPen(outline, 1.2 if is_plain or is_gone else 2.2)
        pen.setStyle(Qt.PenStyle.DashLine if is_gone else Qt.PenStyle.SolidLine)
        painter.setPen(pen)
        painter.setBrush(colour("window" if is_gone else "panel"))
        painter.drawRoundedRect(card, PAD, PAD)

        if scene_node.node_id == self.selected:
            painter.setPen(QPen(colour("dim"), 1, Qt.PenStyle.DotLine))
            painter.setBrush(Qt.BrushStyle.NoBrush)
            painter.drawRoundedRect(card.adjusted(-4, -4, 4, 4), PAD + 4, PAD + 4)

    def _paint_title(self, painter: QPainter, scene_node: SceneNode, card: QRectF) -> QRectF:
        """Draw the row with the sign, the title and the power switch, and return its box."""
        is_gone = scene_node.style == GONE
        bold = self._font(1.15, bold=True)
        row = QRectF(PAD, PAD, card.width() - 2 * PAD, QFontMetricsF(bold).height())
        indent = QFontMetricsF(bold).horizontalAdvance("♛ ")
        _draw_text(painter, row, LEFT, scene_node.sign, scene_node.colour, bold)
        title = row.adjusted(indent, 0, 0, 0)
        _draw_text(painter, title, LEFT, scene_node.title, "dim" if is_gone else "text", bold)
        has_power_switch = scene_node.is_on is not None
        if has_power_switch:
            middle = QPointF(row.right() - SWITCH.width() / 2, row.center().y())
            self._paint_switch(painter, scene_node, _centred(middle, SWITCH))
        return row

    def _paint_switch(self, painter: QPainter, scene_node: SceneNode, box: QRectF) -> None:
        """Draw a node's power switch, and remember where it is for mouse clicks."""
        click_area = box.adjusted(-4, -4, 4, 4)
        self.switches[scene_node.node_id] = painter.transform().mapRect(click_area)

        radius = box.height() / 2
        knob_side = QPointF(1 if scene_node.is_on else -1, 0)
        painter.setPen(Qt.PenStyle.NoPen)
        painter.setBrush(colour("good" if scene_node.is_on else "dim"))
        painter.drawRoundedRect(box, radius, radius)

        painter.setBrush(colour("panel"))
        knob = box.center() + knob_side * (box.width() / 2 - radius)
        painter.drawEllipse(knob, radius - 2, radius - 2)

        # The word goes on the side that the knob leaves free.
        word = "on" if scene_node.is_on else "off"
        font = self._font(1)
        font.setPixelSize(10)
        _draw_text(painter, box.translated(knob_side * -7), CENTRE, word, "panel", font)

    # Mouse.

    def _switch_at(self, point: QPointF) -> int | None:
        return next((node for node, box in self.switches.items() if box.contains(point)), None)

    def mousePressEvent(self, event: QMouseEvent) -> None:
        """Handle a click: operate a switch or a part, or else select a node or a mark."""
        point = event.position()
        if event.button() == Qt.MouseButton.LeftButton:
            if node := self._switch_at(point):
                self.switched.emit(node, not self.scene.nodes[node].is_on)
                return
            has_shift = bool(event.modifiers() & Qt.KeyboardModifier.ShiftModifier)
            has_hit_part = self._parts.press(point, stays=has_shift)
            if has_hit_part:
                return

        if node := self.node_at(point):
            self.picked.emit(node)
            if event.button() == Qt.MouseButton.RightButton:
                self.menu_wanted.emit(event.globalPosition().toPoint())
        elif mark := self.mark_at(point):
            self.mark_picked.emit(mark)

    def mouseReleaseEvent(self, _event: QMouseEvent) -> None:
        self._parts.release()

    def mouseMoveEvent(self, event: QMouseEvent) -> None:
        point = event.position()
        is_holding_part = self._parts.drag(point)
        if not is_holding_part:
            theme.show_tip(self, event, self._tip_at(point))

    def _tip_at(self, point: QPointF) -> str:
        if self._switch_at(point):
            return "its power switch"
        if tip := self._parts.tip_at(point):
            return tip

        node_id = self.node_at(point)
        if node_id in self._model.nodes:
            node = self._model.nodes[node_id]
            text = f"{node.label} runs {node.app}" if node.app else node.label
            return f"{text}\nright-click: split it off, pause it, and more"

        if mark := self.mark_at(point):
            way = f"{self._endpoint_label(mark.src)} → {self._endpoint_label(mark.dst)}"
            return f"{TYPE_NAMES[mark.type]}: {way}\nclick: show its fields"
        return ""

    def _endpoint_label(self, node: int | None) -> str:
        """Return the label for a frame's sender or receiver. None stands for a broadcast."""
        if node is None:
            return "all nodes (receivers unknown)"
        return "client" if node >= FIRST_CLIENT_ID else self._model.label(node)


def _zoom_that_separates(distance: float, ring_px: float, card_px: float) -> float:
    """Return the largest zoom that leaves a gap between two cards on one axis.

    Args:
        distance: How far apart the cards are on this axis. 1 means at opposite ends of the ring.
        ring_px: The space that the ring has on this axis.
        card_px: The size of a card on this axis, at zoom 1.
    """
    if distance == 0:
        return 0.0  # No zoom separates the cards on this axis.

    # Find the size of the smallest ring that separates the cards at zoom 1.
    between_centres_px = card_px + CARD_GAP
    range_of_centres_px = between_centres_px / distance
    needed_ring_px = range_of_centres_px + card_px  # Half a card extends beyond each end.
    return ring_px / needed_ring_px


def _lines_of(scene_node: SceneNode) -> list[str]:
    """Return the lines of text on a node's card, including its warning."""
    return [*scene_node.lines, scene_node.warning] if scene_node.warning else scene_node.lines


def _max_text_width(texts: list[str], font: QFont) -> float:
    return max(QFontMetricsF(font).size(0, text).width() for text in texts)


def _centred(middle: QPointF, size: QSizeF) -> QRectF:
    return QRectF(middle - QPointF(size.width(), size.height()) / 2, size)


def _draw_text(
    painter: QPainter, box: QRectF, align: Qt.AlignmentFlag, text: str, shade: str, font: QFont
) -> None:
    painter.setFont(font)
    painter.setPen(colour(shade))
    painter.drawText(box, align, text)
