"""A student who plays free play with the mouse, at a human's pace."""

import math

import pytest
from PyQt6.QtCore import QPointF
from PyQt6.QtWidgets import QMenu, QPushButton

from raftnow.host_ui.presentation.cards import LEADS
from raftnow.host_ui.presentation.lessons import FREE_PLAY
from tests.host_ui.viewer import user
from tests.host_ui.viewer.user import LEFT, drawn_texts, message_boxes

REACTION_MS = 400


class Student:
    """Plays in `window`. Each click comes REACTION_MS after the previous one, or after a wait."""

    def __init__(self, window, qtbot):
        self.window = window
        self._qtbot = qtbot

    @classmethod
    def in_new_game(cls, open_window, qtbot, size=(1280, 720)):
        window = open_window(lesson=FREE_PLAY)
        window.resize(*size)
        qtbot.wait(200)
        window.setUpdatesEnabled(False)  # Painting every frame would only take time.
        return cls(window, qtbot)

    def _react(self):
        self._qtbot.wait(REACTION_MS)
        drawn_texts(self.window.topology)  # Painting tells where the buttons are.

    def press(self, node, button):
        self._react()
        user.click(self.window, self._qtbot, node, "button", button.pin)

    def switch(self, node):
        self._react()
        user.click_switch(self.window, self._qtbot, node)

    def pause_or_play(self):
        self._react()
        self._qtbot.mouseClick(self.window.time_bar.pause, LEFT)

    def next_event(self):
        self._qtbot.mouseClick(self.window.time_bar.next, LEFT)
        self._react()

    def steps_until(self, what, condition):
        """Click the button for the next event until `condition` holds."""
        for _ in range(20):
            self.next_event()
            if condition():
                return
        pytest.fail(f"not seen: {what}")

    def click_frame(self, kind, src, dst):
        self._react()
        (box,) = [
            placed.box
            for placed in self.window.topology.marks_in_flight()
            if (placed.flight.mark.kind, placed.flight.src, placed.flight.dst) == (kind, src, dst)
        ]
        self._qtbot.mouseClick(self.window.topology, LEFT, pos=box.center().toPoint())

    def drop_frame(self, kind, src, dst):
        self.click_frame(kind, src, dst)
        popup = self.window.topology.findChild(QMenu)
        self._qtbot.mouseClick(popup.findChild(QPushButton), LEFT)

    def switch_rule(self, name):
        self._react()
        menu = self.window.free_play.menu
        menu.popup(self.window.pos())
        row = menu.actionGeometry(self.window.free_play.switches[name])
        self._qtbot.mouseClick(menu, LEFT, pos=row.center())

    def wall_off(self, *side):
        """Heal any wall, and drag a line through the widest gap between `side` and the others."""
        topology = self.window.topology
        if topology.walls:
            self.heal()
        self._react()
        self._react()  # The cards glide.

        def gap_along(normal):
            """Return (width, middle) of the gap, measured along the unit vector `normal`."""
            at = {n: QPointF.dotProduct(box.center(), normal) for n, box in topology.boxes.items()}
            near = max(at[node] for node in side)
            far = min(at[node] for node in at if node not in side)
            return far - near, (far + near) / 2

        normals = [QPointF(math.cos(step / 20), math.sin(step / 20)) for step in range(126)]
        normal = max(normals, key=gap_along)
        _, middle = gap_along(normal)
        along = QPointF(-normal.y(), normal.x())
        line = [normal * middle + along * px for px in range(-2000, 2000, 10)]
        free = [
            point
            for point in line
            if topology.rect().contains(point.toPoint())
            and not topology.node_at(point)
            and not topology.flight_at(point)
        ]
        user.drag(self.window, self._qtbot, free[0], free[-1])

    def heal(self):
        self._react()
        user.click_wall(self.window, self._qtbot)

    def rewind(self, at_ms):
        self._react()
        bar = self.window.time_bar.bar
        self._qtbot.mouseClick(bar, LEFT, pos=QPointF(bar._x_of(at_ms), 10).toPoint())

    def sees(self, what, condition):
        """Wait for `condition`, and check that the window then shows everything unscrolled."""
        self._qtbot.waitUntil(condition, timeout_s=60)
        assert not message_boxes(self.window), what
        assert self.window.side.verticalScrollBar().maximum() == 0, what
        assert not self.window.model.alarms, what
        assert not self.window.model.violation, what

    # What the window shows.

    def states(self, index):
        """Return {node: the state of its entry at `index`}."""
        table = self.window.panels.logs.table
        if index not in table.indexes:
            return {}
        cells = {node: row[table.indexes.index(index)] for node, row in table.rows.items()}
        return {node: cell.state for node, cell in cells.items() if cell}

    def terms(self):
        """Return the terms in each node's log, like "124"."""
        rows = self.window.panels.logs.table.rows.values()
        return ["".join(str(cell.term) for cell in row if cell) for row in rows]

    def values(self):
        """Return the value of x on each card."""
        cards = self.window.topology.scene.nodes.values()
        return [card.value.text.removeprefix("x = ") for card in cards]

    def card(self, node):
        return self.window.topology.scene.nodes[node]

    def leaders(self):
        return [n for n, card in self.window.topology.scene.nodes.items() if card.style == LEADS]

    def in_flight(self, text):
        """Return (sender, receiver) of each message in mid-flight whose label has `text`."""
        flights = [one for one in self.window.topology.scene.flights if one.label]
        return [
            (one.src, one.dst)
            for one in flights
            if one.progress > 0.4
            and text in (one.label.text, one.label.note, *(tile.text for tile in one.label.tiles))
        ]

    def lost(self):
        """Return (sender, receiver) of each message that is drawn as lost."""
        flights = self.window.topology.scene.flights
        return sorted((one.src, one.dst) for one in flights if one.is_lost)

    def texts(self):
        return {drawn.text for drawn in drawn_texts(self.window.topology)}

    def badges(self):
        cards = self.window.topology.scene.nodes
        return {node: card.badge.text for node, card in cards.items() if card.badge}
