"""What a user does in the viewer's window, and what a user reads there."""

from typing import NamedTuple

from PyQt6.QtCore import Qt
from PyQt6.QtGui import QImage, QPainter
from PyQt6.QtWidgets import QMessageBox

from raftnow.host_ui.model.recording import FAULT
from raftnow.host_ui.viewer.tables import FACTS

LEFT = Qt.MouseButton.LeftButton


def column(window, column):
    """Return {key: value} for one column of the Store panel."""
    table = window.panels.store
    values = {}
    for row in range(table.rowCount()):
        head = table.verticalHeaderItem(row)
        cell = table.item(row, column)
        if head and cell:
            values[head.text().strip()] = cell.text()
    return values


def node_fact(window, node, name):
    """Return the text in the row `name` of the Nodes panel for `node`."""
    window.docks.show("nodes")
    names = [fact_name for fact_name, *_ in FACTS]
    item = window.panels.nodes.item(names.index(name), node - 1)
    return item.text() if item else None


def message_boxes(window):
    """Return the texts of the open message boxes."""
    return [box.text() for box in window.findChildren(QMessageBox) if box.isVisible()]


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
    """Return the faults noted in the history."""
    texts = [event.text for event in window.history.events]
    return [text.removeprefix(FAULT) for text in texts if text.startswith(FAULT)]


def areas(window):
    """Return {(node id, kind, pin): (hit area, part)}."""
    hit_areas = window.topology._parts._areas
    return {(node, part["kind"], part["pin"]): (box, part) for box, node, part in hit_areas}


def click(window, qtbot, *part, share=0.5, **options):
    """Click a part, given as node id, kind and pin.

    `share` says where: from 0 for its top left corner to 1 for its bottom right corner.
    """
    box, _ = areas(window)[part]
    at = box.topLeft() + (box.bottomRight() - box.topLeft()) * share
    qtbot.mouseClick(window.topology, LEFT, pos=at.toPoint(), **options)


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


def drawn_texts(topology):
    """Return a DrawnText for each text in the topology view."""
    image = QImage(topology.size(), QImage.Format.Format_RGB32)
    painter = RecordingPainter(image)
    painter.texts = []
    topology.paint(painter)
    painter.end()
    return painter.texts
