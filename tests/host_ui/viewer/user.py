"""What a user does in the viewer's window, and what a user reads there."""

from typing import NamedTuple

from PyQt6.QtCore import QPoint, QPointF, Qt
from PyQt6.QtGui import QImage, QPainter
from PyQt6.QtWidgets import QApplication, QLabel, QMenu, QMessageBox

from raftnow.client.observer.state.notes import Note, NoteKind
from raftnow.host_ui.presentation.log_table import COMMITTED
from raftnow.host_ui.presentation.player import LOOKAHEAD_MS
from raftnow.host_ui.viewer.pages.page import TEXT_MS
from raftnow.host_ui.viewer.panels.tables import RAFT_FACTS
from raftnow.host_ui.viewer.window import Window

LEFT = Qt.MouseButton.LeftButton


class SeenWindow(Window):
    """A window that also has the parts of its page, as in `window.topology`."""

    def __getattr__(self, name):
        return getattr(vars(self).get("page"), name)

    @property
    def model(self):
        return self.page.player.model

    @property
    def timeline(self):
        return self.page.player.timeline


def column(window, column):
    """Return {key: value} for one column of the Store panel."""
    lines = [line for line in window.panels.store.lines if column < len(line.cells)]
    return {line.head.strip("[]"): line.cells[column].text for line in lines}


def log_texts(window):
    """Return the texts of the committed writes in each row of the Log panel."""
    rows = window.panels.logs.table.rows.values()
    committed = [[cell for cell in row if cell and cell.state == COMMITTED] for row in rows]
    return [[cell.text for cell in row if "=" in cell.text] for row in committed]


def event_words(window):
    """Return the words in each row of the Events panel."""
    events = window.panels.events
    return [events.texts_of(event)[1] for event in events.model.rows]


def show_panel(window, name):
    """Switch Details on, and click the tab of the panel `name`, if it has one."""
    window.commands.by_name["details"].setChecked(True)
    if tab := window.panels.tabs.buttons.get(name):
        tab.click()


def node_fact(window, node, name):
    """Return the text in the row `name` of the Nodes or Boards panel for `node`."""
    panel = "nodes" if name in [label for label, _, _ in RAFT_FACTS] else "boards"
    show_panel(window, panel)
    cells = {line.head: line.cells for line in getattr(window.panels, panel).lines}.get(name, ())
    return cells[node - 1].text if node <= len(cells) else None


def wait_until_calm(window, qtbot):
    """Wait until the view has shown all that has happened so far, and has caught up."""
    qtbot.wait(2 * LOOKAHEAD_MS)
    qtbot.waitUntil(lambda: window.player.lag_ms <= LOOKAHEAD_MS)


def message_boxes(window):
    """Return the texts of the open message boxes."""
    return [box.text() for box in window.findChildren(QMessageBox) if box.isVisible()]


def close_popup(window, qtbot):
    """Close the pop-up with a frame's fields by a click beside it, and return its HTML."""
    popup = window.topology.findChild(QMenu)
    html = popup.findChild(QLabel).text()
    assert popup.isVisible()
    qtbot.mousePress(popup, LEFT, pos=QPoint(-20, -20))
    assert not popup.isVisible()
    return html


def fill(window, node, key, *values):
    """Fill in the form. `values` is (), (new value,) or (expected value, new value)."""
    form = window.panels.form
    form.node.setText(str(node))
    form.key.setText(str(key))
    if len(values) == 2:
        form.expected.setText(str(values[0]))
    if values:
        form.value.setText(str(values[-1]))


def submit(window, qtbot, operation, key, *values):
    """Submit the operation `operation` through node 3, and return the result text."""
    form = window.panels.form
    form.what.setCurrentText(operation)
    fill(window, 3, key, *values)
    form.submit()
    qtbot.waitUntil(lambda: form.command.finished)
    qtbot.waitUntil(lambda: form.command.text in form.result.text())
    return form.result.text()


def injected_faults(window):
    """Return the faults noted in the timeline."""
    notes = [item for item in window.timeline.items() if isinstance(item, Note)]
    return [note.text for note in notes if note.kind == NoteKind.FAULT]


def areas(window):
    """Return {(node id, kind, pin): (hit area, part)}."""
    hit_areas = window.topology.parts.areas
    return {(node, part.kind, part.pin): (box, part) for box, node, part in hit_areas}


def click(window, qtbot, *part, share=0.5, **options):
    """Click a part, given as node id, kind and pin.

    `share` says where: from 0 for its top left corner to 1 for its bottom right corner.
    """
    box, _ = areas(window)[part]
    at = box.topLeft() + (box.bottomRight() - box.topLeft()) * share
    qtbot.mouseClick(window.topology, LEFT, pos=at.toPoint(), **options)


def click_switch(window, qtbot, node):
    qtbot.mouseClick(window.topology, LEFT, pos=window.topology.switch_of(node).center().toPoint())


def drag(window, qtbot, start, end):
    """Drag the mouse across the topology view, between two QPointF."""
    qtbot.mousePress(window.topology, LEFT, pos=start.toPoint())
    qtbot.mouseRelease(window.topology, LEFT, pos=end.toPoint())


def cut_off(window, qtbot, node):
    """Drag a line that separates `node` from the others, at a right angle to the ring's radius."""
    boxes = window.topology.boxes
    middle = sum((box.center() for box in boxes.values()), QPointF()) / len(boxes)
    inward = middle - boxes[node].center()
    along = QPointF(-inward.y(), inward.x())
    crossing = boxes[node].center() + inward * 0.45
    drag(window, qtbot, crossing + along * 0.1, crossing - along * 0.3)


def click_wall(window, qtbot):
    """Click the wall where no frame is."""
    topology = window.topology
    (wall,) = topology.walls
    points = [wall.pointAt(step / 20).toPoint() for step in range(1, 20)]
    free = (
        at for at in points if topology.rect().contains(at) and not topology.flight_at(QPointF(at))
    )
    qtbot.mouseClick(topology, LEFT, pos=next(free))


class DrawnText(NamedTuple):
    """A text and its bounding box, in px."""

    text: str
    left: float
    top: float
    width: float
    height: float


class RecordingPainter(QPainter):
    """A painter that records each text that it draws, and its position."""

    def drawText(self, *arguments):
        box, align, text = arguments
        drawn = self.transform().mapRect(self.boundingRect(box, align, text))
        self.texts.append(DrawnText(text, *drawn.getRect()))
        super().drawText(*arguments)


def drawn_texts(widget):
    """Return a DrawnText for each text in `widget`, which has a method `paint`."""
    image = QImage(widget.size(), QImage.Format.Format_RGB32)
    painter = RecordingPainter(image)
    painter.texts = []
    widget.paint(painter)
    painter.end()
    return painter.texts


def wait_for_step(window, qtbot):
    """Wait until the lesson has paused, and the panels show that moment."""
    qtbot.waitUntil(lambda: not window.player.playing)
    qtbot.wait(3 * TEXT_MS)


def settle(window):
    """Repaint until the cards have stopped gliding."""
    boxes = None
    while boxes != window.topology.boxes:
        boxes = window.topology.boxes
        window.tick()
        QApplication.processEvents()
        window.tick()
