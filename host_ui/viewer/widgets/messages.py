"""Message boxes that are not modal, so that the viewer keeps updating."""

from PyQt6.QtCore import Qt
from PyQt6.QtWidgets import (
    QMessageBox,
    QWidget,
)

from raftnow.host_ui.viewer.widgets import theme


class Messages:
    """Shows message boxes in front of `window`."""

    def __init__(self, window: QWidget) -> None:
        self._window = window

    def show(self, title: str, html: str) -> None:
        """Show a formatted message."""
        box = QMessageBox(self._window)
        box.setAttribute(Qt.WidgetAttribute.WA_DeleteOnClose)
        box.setWindowTitle(title)
        box.setText(html)
        box.setModal(False)
        box.show()

    def show_error(self, text: str) -> None:
        """Show an error message, which is plain text."""
        self.show("raftnow", theme.plain(text))
