"""The topology view: the nodes on a circle, their peripherals, and the frames between them.

It renders a host_ui.model.scene.Scene. During a partition, each group has its own circle, and
dashed lines separate the groups.
"""

import math
from collections.abc import Iterator
from itertools import islice

from PyQt6.QtCore import QPointF, QRectF, Qt, pyqtSignal
from PyQt6.QtGui import QColor, QFont, QFontMetricsF, QMouseEvent, QPainter, QPaintEvent, QPen
from PyQt6.QtWidgets import QWidget

from raftnow.host_ui.client.names import TYPE_NAMES
from raftnow.host_ui.model.events import Mark
from raftnow.host_ui.model.frames import member_name
from raftnow.host_ui.model.lessons import FLIGHT_MS
from raftnow.host_ui.model.model import Model
from raftnow.host_ui.model.node_state import NodeState
from raftnow.host_ui.model.scene import (
    CAMPAIGNS,
    FOLLOWS,
    GONE,
    LEADS,
    Scene,
    SceneBuilder,
    SceneNode,
    routed,
    sign_of,
)
from raftnow.host_ui.viewer import theme
from raftnow.host_ui.viewer.moving_marks import (
    MOVING_MS,
    REACH,
    SIGNS,
    MovingMarks,
    near,
    paint_sign,
    polygon,
)
from raftnow.host_ui.viewer.parts import Parts, rows_height
from raftnow.host_ui.viewer.theme import look

NEAR_PX = 10
HOST_PX = 16  # half the height of the host's icon
STRETCH = 1.3  # the greatest ratio of a ring's radii
PARTS_AT_PX = 580  # in a larger view, parts are magnified
SETTLES = 0.25  # fraction of the remaining distance that a node moves in each repaint
AS_TEXT = "The Nodes and Events panels show the same information as text"
HINT = "Right-click a node to kill it, split it off…"


class TopologyView(QWidget):
    """The widget that draws `model`. Call `show_moment` for each repaint.

    If `is_lesson`, it shows each node's term, and a frame only while it really is in flight. It
    leaves out the host, which has no part in a lesson, and the timers, which are only estimates.
    """

    picked = pyqtSignal(int)  # a node was clicked
    menu_wanted = pyqtSignal(object)  # a node's context menu was requested at this screen position
    mark_picked = pyqtSignal(object)  # a Mark was clicked
    touched = pyqtSignal(int, int, float)  # (node, pin, value): the user operated a peripheral

    def __init__(self, model: Model, is_lesson: bool = False) -> None:
        super().__init__()
        self._model = model
        self._is_lesson = is_lesson
        self.moving = MovingMarks(FLIGHT_MS if is_lesson else MOVING_MS)
        self._taken = 0  # number of the model's marks that have been started
        self._now_ms = 0.0
        self._points = {}  # node id -> centre, in px
        self._builder = SceneBuilder()
        self.scene: Scene = self._builder.show(model, 0)
        self._parts = Parts(self.touched.emit)
        self._space = 0.0  # px available for one node's peripherals
        self.selected = None  # id of the selected node
        self.hint = HINT
        # Nobody can aim at marks at full speed, so they would only catch stray clicks.
        self.are_marks_clickable = False
        self.past: str | None = None  # the notice shown while the view is in the past
        self.painted = 0  # number of repaints
        self.setMinimumSize(320, 240)
        self.setMouseTracking(True)
        self.setFocusPolicy(Qt.FocusPolicy.StrongFocus)
        self.setAccessibleName("Nodes")
        self.setAccessibleDescription(AS_TEXT)

    def select(self, node: int) -> None:
        """Select `node` as the target of the Node menu."""
        self.selected = node
        self.setAccessibleDescription(f"Node {node} is selected. {AS_TEXT}")

    def show_moment(self, model: Model, now_ms: float, parts: dict | None = None) -> None:
        """Draw `model` at the time `now_ms`. See SceneBuilder.show for `parts`."""
        self._now_ms = now_ms
        if model is not self._model:
            self._model = model
            self.moving.clear()
            self._taken = model.mark_count - len(model.marks)
        # Build the scene first: marks only move within the sender's group.
        self.scene = self._builder.show(model, now_ms, parts)
        new = min(model.mark_count - self._taken, len(model.marks))
        self._taken = model.mark_count
        marks = list(islice(reversed(model.marks), new))
        self.moving.start(routed(reversed(marks), model), self._receivers)
        for node, position in self._positions().items():
            at = self._points.get(node, position)
            self._points[node] = at + (position - at) * (SETTLES if self.moving.motion else 1)
        self.update()

    def _receivers(self, node: int) -> list[int]:
        """Return the nodes that can receive frames from `node`."""
        return next((group for group in self.groups if node in group), self._model.node_ids())

    @property
    def groups(self) -> list[list[int]]:
        """The groups of a network partition; empty if there is no partition."""
        return self.scene.groups

    def is_gone(self, node: NodeState) -> bool:
        """Return whether `node` is silent, and therefore drawn crossed out."""
        return self._builder.is_gone(node)

    # Geometry, px.

    @property
    def size_px(self) -> float:
        """The radius of a node."""
        space = min(self.width() / (1 + bool(self.groups)), self.height())
        size = min(space / (5 + 1.1 * len(self._model.nodes)), self.height() / 13)
        return max(17.0, size - self._parts_px() / 4)

    def _parts_px(self) -> float:
        """Return the greatest height of the parts of a node."""
        line = self.fontMetrics().height()
        rows = (rows_height(seen.parts, line) for seen in self.scene.nodes.values())
        return self._parts_zoom() * max(rows, default=0)

    def _parts_zoom(self) -> float:
        return max(1.0, min(self.width(), self.height()) / PARTS_AT_PX)

    def _ring(self) -> tuple[float, float, float]:
        """Return the y position of the centre of a ring of nodes, and its radii in x and y."""
        groups = self.groups or [self._model.node_ids()]
        size, line = self.size_px, self.fontMetrics().height()
        # Above a node is the crown and the title of its group; below are its name, role and parts.
        above = size + 4 + QFontMetricsF(self._font(size / 2.5)).height() + 50 * bool(self.groups)
        has_names = any(seen.name for seen in self.scene.nodes.values())
        below = size + 12 + (1 + has_names) * line + self._parts_px() + theme.GAP
        # With an odd number of nodes, none is at the lowest point of the ring.
        depth = max(math.cos(len(group) % 2 * math.pi / max(3, len(group))) for group in groups)
        high = self.height() - above - below
        wide = self.width() / len(groups) / 2
        across = max(size, wide - max(size + 30, wide / 3 if self._parts_px() else 0))
        down = max(size, min(high / (1 + depth), STRETCH * across))
        return above + (high + down * (1 - depth)) / 2, min(across, STRETCH * down), down

    def _middle(self) -> QPointF:
        """Return the host's position: the centre, unless the top node's parts reach down to it."""
        y, _, down = self._ring()
        top = self.scene.nodes.get(min(self._model.nodes, default=0))
        if top and top.parts and not self.groups:
            line = self.fontMetrics().height()
            labels = self.size_px + 12 + (1 + bool(top.name) + bool(top.warning)) * line
            parts = self._parts_zoom() * rows_height(top.parts, line)
            y = max(y, y - down + labels + parts + HOST_PX)
        return QPointF(self.width() / 2, y)

    def _is_host_clear(self) -> bool:
        """Return False if parts have pushed the host onto a node, or out of the ring."""
        centre, _, down = self._ring()
        middle, reach = self._middle(), self.size_px + 3 * HOST_PX
        is_crowded = any(near(middle, point, reach) for point in self._points.values())
        return middle.y() == centre or middle.y() < centre + down and not is_crowded

    def _positions(self) -> dict[int, QPointF]:
        """Return the target position of each node."""
        groups = self.groups or [self._model.node_ids()]
        size, wide = self.size_px, self.width() / len(groups)
        centre, across, down = self._ring()
        most = max(map(len, groups), default=1)
        # With many nodes, a row of parts must not be wider than its node.
        apart = 2 * across * math.sin(math.pi / max(2, most))
        self._space = (
            min(0.9 * apart, wide - 1.9 * across) - theme.MARGIN if most <= 5 else 2 * size
        )
        positions = {}
        for number, group in enumerate(groups):
            middle = QPointF((number + 0.5) * wide, centre)
            for at, node in enumerate(group):
                turn = 2 * math.pi * at / len(group)
                positions[node] = middle + QPointF(across * math.sin(turn), -down * math.cos(turn))
        return positions

    def node_at(self, point: QPointF) -> int | None:
        """Return the id of the node at `point`, or None."""
        reach = self.size_px + 4
        return next(
            (n for n, position in self._points.items() if near(point, position, reach)), None
        )

    def mark_at(self, point: QPointF) -> Mark | None:
        """Return the clickable `Mark` at `point`, or None. Parts cover the marks behind them."""
        if not self.are_marks_clickable or self._parts.words(point):
            return None
        marks = [
            mark for mark, position, _ in self.marks_in_flight() if near(point, position, NEAR_PX)
        ]
        return marks[-1] if marks else None

    def marks_in_flight(self) -> Iterator[tuple[Mark, QPointF, float]]:
        """Yield (mark, position, opacity from 0 to 1) for each mark that is drawn."""
        return self.moving.at(self._now_ms, self._points, self._middle(), self.size_px + 4)

    # Painting.

    def paintEvent(self, _event: QPaintEvent) -> None:
        painter = QPainter(self)
        painter.setRenderHint(QPainter.RenderHint.Antialiasing)
        self.paint(painter)
        painter.end()
        self.painted += 1

    def paint(self, painter: QPainter) -> None:
        """Draw everything. Labels come last, so that nothing covers them."""
        model = self._model
        painter.fillRect(self.rect(), QColor(look.window))
        self._text(painter, self.hint, QPointF(theme.GAP, theme.GAP), -1, look.dim)
        if self.groups:
            self._paint_split(painter)
        if model.nodes and not self._is_lesson and self._is_host_clear():
            self._paint_host(painter)
        if model.nodes:
            self._paint_legend(painter)
        reach = 2 * REACH if self._is_lesson else REACH
        for mark, position, left in self.marks_in_flight():
            painter.setOpacity(left)
            paint_sign(painter, sign_of(mark), position, look.mark_line, reach)
        painter.setOpacity(1)
        self._parts.begin()
        for node, point in self._points.items():
            if node in self.scene.nodes:
                self._paint_node(painter, self.scene.nodes[node], point)
        if self.past:
            painter.setPen(QPen(QColor(look.warn), 4))
            painter.setBrush(Qt.BrushStyle.NoBrush)
            painter.drawRect(self.rect())
            top = QPointF(self.width() / 2, theme.MARGIN)
            self._text(painter, self.past, top, 1, look.warn, centred=True)

    def _text(
        self,
        painter: QPainter,
        text: str,
        at: QPointF,
        bigger: float,
        colour: str,
        centred: bool = False,
        bold: bool = False,
    ) -> float:
        """Draw a line of text below `at` on an opaque background, and return its height."""
        font = self._font(bigger, bold)
        measure = QFontMetricsF(font)
        wide, high = measure.horizontalAdvance(text), measure.height()
        box = QRectF(at.x() - wide / 2 if centred else at.x(), at.y(), wide + 1, high)
        painter.fillRect(box.toRect(), QColor(look.window))
        painter.setFont(font)
        painter.setPen(QColor(colour))
        painter.drawText(box, Qt.AlignmentFlag.AlignCenter, text)
        return high

    def _font(self, bigger: float, bold: bool = False) -> QFont:
        font = QFont(self.font())
        font.setPointSizeF(max(7.0, font.pointSizeF() + bigger))
        font.setBold(bold)
        return font

    def _paint_split(self, painter: QPainter) -> None:
        """Draw a dashed line between the groups, and above each group its count of live voters."""
        count = len(self.groups)
        wide = self.width() / count
        voters = {node_id for node_id, node in self._model.nodes.items() if node.votes}
        live_voters = voters & {n for n, node in self.scene.nodes.items() if node.shape != GONE}
        painter.setPen(QPen(QColor(look.bad), 6, Qt.PenStyle.DashLine))
        for number in range(1, count):
            x = number * wide
            painter.drawLine(QPointF(x, 40), QPointF(x, self.height() - 20.0))
        for number, group in enumerate(self.groups):
            votes, leader = len(live_voters.intersection(group)), self.scene.leader
            text = f"{votes} of {len(voters)} votes"
            if leader is not None and leader in group:
                text += f", led by {self.scene.nodes[leader].name or leader}"
            elif 2 * votes <= len(voters):
                text += ", cut off"
            top = QPointF((number + 0.5) * wide, 30)
            self._text(painter, text, top, 1, look.text, centred=True, bold=True)

    def _paint_host(self, painter: QPainter) -> None:
        middle = self._middle()
        painter.setPen(QPen(QColor(look.dim), 1.6))
        painter.setBrush(QColor(look.panel))
        painter.drawRoundedRect(QRectF(middle.x() - 22, middle.y() - HOST_PX, 44, 28), 4, 4)
        painter.drawLine(middle + QPointF(-26, 16), middle + QPointF(26, 16))
        self._text(painter, "this host", middle + QPointF(0, 18), -1, look.dim, centred=True)

    def _paint_legend(self, painter: QPainter) -> None:
        high = QFontMetricsF(self._font(-1)).height()
        top = self.height() - high * len(SIGNS) - theme.GAP
        if len(self.scene.nodes) == 3 and not self.groups:  # these fill the lower corners
            top = 2 * high + theme.GAP
        for number, name in enumerate(SIGNS):
            at = QPointF(theme.MARGIN, top + number * high)
            paint_sign(painter, name, at + QPointF(0, high / 2), look.mark_line)
            self._text(painter, name, at + QPointF(10, 0), -1, look.dim)

    def _paint_node(self, painter: QPainter, seen: SceneNode, point: QPointF) -> None:
        """Draw a node, whose shape shows its role.

        A square with a crown is the leader, a triangle is campaigning, and a crossed-out node is
        silent.
        """
        size, leads = self.size_px, seen.crowned
        painter.setPen(QPen(QColor(look.accent if leads else look.text), 3 if leads else 1.8))
        painter.setBrush(QColor(look.field))
        if seen.warning:
            painter.setPen(QPen(QColor(look.bad), 3))
        if seen.shape == GONE:
            painter.setPen(QPen(QColor(look.dim), 1.8, Qt.PenStyle.DashLine))
        if seen.shape == LEADS:
            painter.drawRoundedRect(
                QRectF(point.x() - size, point.y() - size, 2 * size, 2 * size), 6, 6
            )
        elif seen.shape == CAMPAIGNS:
            painter.drawPolygon(polygon("triangle", point, size))
        else:
            painter.drawEllipse(point, size, size)
        if leads:
            rise = size + 3 + QFontMetricsF(self._font(size / 2.5)).height()
            self._text(painter, "♛", point - QPointF(0, rise), size / 2.5, theme.ORANGE, True)
        elif seen.shape == FOLLOWS and self.moving.motion and not self._is_lesson:
            self._paint_timer(painter, point, size + 5)
        if seen.shape == GONE:
            painter.setPen(QPen(QColor(look.bad), 4))
            for corner in (QPointF(size, size) * 0.8, QPointF(size, -size) * 0.8):
                painter.drawLine(point - corner, point + corner)
        around = size + 9
        box = QRectF(point.x() - around, point.y() - around, 2 * around, 2 * around)
        if seen.node_id == self.selected:
            painter.setPen(QPen(QColor(look.accent), 1.6, Qt.PenStyle.DashLine))
            painter.setBrush(Qt.BrushStyle.NoBrush)
            painter.drawRoundedRect(box, 12, 12)
        painter.setFont(self._font(size / 5, bold=True))
        painter.setPen(QColor(look.text))
        painter.drawText(box, Qt.AlignmentFlag.AlignCenter, str(seen.node_id))
        below = point + QPointF(0, size + 12)
        if seen.name:
            below += QPointF(
                0, self._text(painter, seen.name, below, 0, look.text, True, bold=True)
            )
        if len(self.scene.nodes) <= 9 or leads:
            colour = look.text if leads else look.dim
            word = f"{seen.word}, term {seen.term}" if self._is_lesson else seen.word
            high = self._text(painter, word, below, 0, colour, True, bold=leads)
            below += QPointF(0, high)
        if seen.warning:
            below += QPointF(0, self._text(painter, seen.warning, below, 0, look.bad, True, True))
        painter.setFont(self._font(-1))
        self._parts.paint(painter, seen, below, self._space, self._parts_zoom())

    def _paint_timer(self, painter: QPainter, point: QPointF, reach: float) -> None:
        """Draw an arc for the time since leader contact, orange once the node may campaign."""
        waits = self.scene.waits
        if waits is None:
            return
        box = QRectF(point.x() - reach, point.y() - reach, 2 * reach, 2 * reach)
        may_campaign = waits > self.scene.may_campaign
        painter.setPen(QPen(QColor(look.warn if may_campaign else look.dim), 3))
        painter.setBrush(Qt.BrushStyle.NoBrush)
        painter.drawArc(box, 90 * 16, int(-360 * 16 * waits))

    # Mouse.

    def mousePressEvent(self, event: QMouseEvent) -> None:
        if event.button() == Qt.MouseButton.LeftButton:
            stays = bool(event.modifiers() & Qt.KeyboardModifier.ShiftModifier)
            if self._parts.press(event.position(), stays):
                return
        node, mark = self.node_at(event.position()), self.mark_at(event.position())
        if node is not None:
            self.picked.emit(node)
            if event.button() == Qt.MouseButton.RightButton:
                self.menu_wanted.emit(event.globalPosition().toPoint())
        elif mark is not None:
            self.mark_picked.emit(mark)

    def mouseReleaseEvent(self, _event: QMouseEvent) -> None:
        self._parts.release()

    def mouseMoveEvent(self, event: QMouseEvent) -> None:
        point = event.position()
        if self._parts.drag(point):
            return
        node_id, mark = self.node_at(point), self.mark_at(point)
        if node_id is not None:
            node = self._model.nodes.get(node_id)  # None: no frame received from it yet
            text = self._model.label(node_id) + (f" runs {node.app}" if node and node.app else "")
            text += "\nclick: select it; right-click: open its menu"
        elif mark is not None:
            text = describe(mark) + "\nclick: show its fields"
        else:
            text = self._parts.words(point)
        theme.show_tip(self, event, text)


def describe(mark: Mark) -> str:
    """Return a one-line description of a frame."""
    target = member_name(mark.dst) if mark.dst else "all nodes (receivers unknown)"
    return f"{TYPE_NAMES[mark.type]}: {member_name(mark.src)} → {target}, term {mark.term}"
