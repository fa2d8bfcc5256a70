"""A drop-down list."""

from PyQt6.QtCore import Qt
from PyQt6.QtGui import QPainter, QPaintEvent, QWheelEvent
from PyQt6.QtWidgets import QComboBox

from raftnow.host_ui.viewer.widgets import theme
from raftnow.host_ui.viewer.widgets.qt import not_null


class Choice(QComboBox):
    """A combo box as wide as its longest item. `name` is for screen readers."""

    def __init__(self, name: str) -> None:
        super().__init__()
        self.setAccessibleName(name)
        self.setSizeAdjustPolicy(QComboBox.SizeAdjustPolicy.AdjustToContents)
        self.setMaxVisibleItems(12)

    def showPopup(self) -> None:
        view = not_null(self.view())
        view.setMinimumWidth(view.sizeHintForColumn(0) + theme.MARGIN)  # with a scroll bar
        super().showPopup()

    def paintEvent(self, event: QPaintEvent) -> None:
        super().paintEvent(event)
        # A style sheet can take an arrow only from an image file.
        with QPainter(self) as painter:
            right = Qt.AlignmentFlag.AlignRight | Qt.AlignmentFlag.AlignVCenter
            painter.drawText(self.rect().adjusted(0, 0, -theme.GAP, 0), right, "▾")

    def wheelEvent(self, event: QWheelEvent) -> None:
        event.ignore()  # Scrolling the page must not choose an item, such as "delete".
