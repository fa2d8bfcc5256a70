"""Message boxes. Only a question is modal."""

from collections.abc import Callable, Mapping

from PyQt6.QtCore import Qt
from PyQt6.QtWidgets import QMessageBox, QWidget

from raftnow.host_ui.viewer.widgets import theme
from raftnow.host_ui.viewer.widgets.qt import not_null

type Offers = Mapping[str, Callable[[], object]] | None


def confirm(parent: QWidget | None, title: str, question: str, verb: str) -> bool:
    """Ask `question`, and return True if the user clicks `verb`. Enter and Escape cancel."""
    button = QMessageBox.StandardButton
    box = QMessageBox(QMessageBox.Icon.NoIcon, title, question, button.Yes | button.Cancel, parent)
    box.setAttribute(Qt.WidgetAttribute.WA_DeleteOnClose)
    not_null(box.button(button.Yes)).setText(verb)
    box.setDefaultButton(button.Cancel)
    return box.exec() == button.Yes


class Messages:
    """Shows message boxes in front of `window`."""

    def __init__(self, window: QWidget) -> None:
        self._window = window

    def show(self, title: str, html: str, offers: Offers = None) -> None:
        """Show a formatted message. `offers` is {label: handler} of further buttons.

        It replaces an open box with the same title.
        """
        for box in self._window.findChildren(QMessageBox, title):
            box.close()
        box = QMessageBox(self._window)
        box.setAttribute(Qt.WidgetAttribute.WA_DeleteOnClose)
        box.setObjectName(title)
        box.setWindowTitle(title)
        box.setText(html)
        box.setStandardButtons(QMessageBox.StandardButton.Ok)
        box.setEscapeButton(QMessageBox.StandardButton.Ok)  # Without one, a box refuses to close.
        for label, handler in (offers or {}).items():
            button = not_null(box.addButton(label, QMessageBox.ButtonRole.ActionRole))
            button.clicked.connect(lambda _, handler=handler: handler())
        box.setModal(False)
        box.show()

    def show_error(self, text: str, offers: Offers = None) -> None:
        """Show an error message, which is plain text."""
        self.show("raftnow", theme.plain(text), offers)
