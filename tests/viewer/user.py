"""What a user does in the viewer's window, and what a user reads there."""

from PyQt6.QtCore import Qt
from PyQt6.QtGui import QImage, QPainter
from PyQt6.QtWidgets import QMessageBox

from raftnow.host_ui.model.recording import FAULT
from raftnow.host_ui.viewer.tables import FACTS

LEFT = Qt.MouseButton.LeftButton


def column(window, column):
    """Return {key: value} for one column of the Store panel."""
    table = window.panels.store
    heads = [table.verticalHeaderItem(row) for row in range(table.rowCount())]
    cells = [table.item(row, column) for row in range(table.rowCount())]
    return {h.text().strip(): c.text() for h, c in zip(heads, cells, strict=True) if h and c}


def node_fact(window, node, name):
    """Return the text in the row `name` of the Nodes panel for `node`."""
    window.docks.show("nodes")
    item = window.panels.nodes.item([fact[0] for fact in FACTS].index(name), node - 1)
    return item and item.text()


def boxes(window):
    """Return the texts of the open message boxes."""
    return [box.text() for box in window.findChildren(QMessageBox) if box.isVisible()]


def fill(window, node, key, *values):
    form = window.panels.form
    fields = (form.expected, form.value)[-len(values) :] if values else ()
    for field, text in zip((form.node, form.key, *fields), (node, key, *values), strict=True):
        field.setText(str(text))


def do(window, qtbot, what, key, *values):
    """Submit the operation `what` through node 3, and return the result text."""
    form = window.panels.form
    form.what.setCurrentText(what)
    fill(window, 3, key, *values)
    form.submit()
    qtbot.waitUntil(lambda: form.command.finished)
    qtbot.waitUntil(lambda: form.command.text in form.result.text())
    return form.result.text()


def acts(window):
    """Return the faults noted in the history."""
    texts = [event.text for event in window.history.events]
    return [text.removeprefix(FAULT) for text in texts if text.startswith(FAULT)]


def areas(window):
    """Return {(node id, kind, pin): (hit area, part)}."""
    found = window.topology._parts._areas
    return {(node, part["kind"], part["pin"]): (box, part) for box, node, part in found}


def click(window, qtbot, *which, share=0.5, **how):
    box = areas(window)[which][0]
    at = box.topLeft() + (box.bottomRight() - box.topLeft()) * share
    qtbot.mouseClick(window.topology, LEFT, pos=at.toPoint(), **how)


class Reader(QPainter):
    """A painter that records each text that it draws, and its position."""

    def drawText(self, *given):
        box, align, text = given
        drawn = self.transform().mapRect(self.boundingRect(box, align, text))
        self.texts.append((text, *drawn.getRect()))
        super().drawText(*given)


def written(topology):
    """Return (text, left, top, width, height) for each text in the topology view."""
    image = QImage(topology.size(), QImage.Format.Format_RGB32)
    reader = Reader(image)
    reader.texts = []
    topology.paint(reader)
    reader.end()
    return reader.texts
