"""The text field in which a value on a node's card is edited."""

from collections.abc import Callable

from PyQt6.QtCore import QRectF, Qt
from PyQt6.QtGui import QFocusEvent, QKeyEvent
from PyQt6.QtWidgets import QLineEdit

from raftnow.host_ui.viewer.topology_view.topology import TopologyView
from raftnow.host_ui.viewer.widgets.copying import Copier

_DIGITS_MIN = 6  # It has room for at least this many.


class ValueEditor(QLineEdit):
    """Lies on the value that the user has clicked. Enter calls `write(node, key, text)`."""

    def __init__(self, topology: TopologyView, write: Callable[[int, str, str], None]) -> None:
        super().__init__(topology)
        self._topology = topology
        self._write = write
        self._place = 0, ""  # the node and the key
        self.setAlignment(Qt.AlignmentFlag.AlignCenter)
        Copier(self, has_selection=self.hasSelectedText)
        self.hide()

    def open(self, node: int, key: str, value: str) -> None:
        self._place = node, key
        self.setAccessibleName(f"value of {key}, to write through node {node}")
        self.setText(value)
        self.selectAll()
        self.show()
        self.setFocus()
        self.refresh()

    def refresh(self) -> None:
        """Follow the card, which moves with a partition. Close if the view leaves the present."""
        if self.isHidden():
            return
        node, key = self._place
        boxes = {its_key: box for (its_key, _), box in self._topology.editable_values(node)}
        if not self._topology.is_live:
            self._close()
        if key not in boxes:
            return  # It stays open, or the keys that the user is typing would be shortcuts.
        box = boxes[key]
        width = max(box.width(), self.fontMetrics().horizontalAdvance("0" * _DIGITS_MIN))
        top = box.top() + box.height() / 3  # The key above the value stays in view.
        own = QRectF(box.center().x() - width / 2, top, width, self.sizeHint().height())
        self.setGeometry(own.toRect())

    def keyPressEvent(self, event: QKeyEvent) -> None:
        if event.key() == Qt.Key.Key_Escape:
            self._close()
        elif event.key() in (Qt.Key.Key_Return, Qt.Key.Key_Enter):
            self._close()
            # The card's text may be outdated, or have escapes in place of control characters.
            if self.isModified():
                self._write(*self._place, self.text())
        else:
            super().keyPressEvent(event)

    def focusOutEvent(self, event: QFocusEvent) -> None:
        super().focusOutEvent(event)
        if event.reason() != Qt.FocusReason.PopupFocusReason:  # That is its own menu.
            self.hide()

    def _close(self) -> None:
        self._topology.setFocus()
        self.hide()
