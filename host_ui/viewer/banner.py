"""The base class of the banners above the topology view."""

from collections.abc import Callable, Mapping

from PyQt6.QtCore import Qt
from PyQt6.QtWidgets import QFrame, QHBoxLayout, QLabel, QPushButton, QSizePolicy

from raftnow.host_ui.viewer import theme


class Banner(QFrame):
    """A strip with a message and buttons, hidden while the text is empty.

    Args:
        name: The object name, which selects its colours in the style sheet.
        buttons: Maps each button's label to its click handler.
    """

    def __init__(
        self, name: str, buttons: Mapping[str, Callable[[], object]] | None = None
    ) -> None:
        super().__init__()
        self.setObjectName(name)
        self.label = QLabel()
        self.label.setWordWrap(True)
        self.label.setTextFormat(Qt.TextFormat.RichText)
        self.label.setSizePolicy(QSizePolicy.Policy.Ignored, QSizePolicy.Policy.Preferred)

        layout = QHBoxLayout(self)
        vertical_margin = theme.MARGIN if name == "guide" else 4
        layout.setContentsMargins(theme.MARGIN, vertical_margin, theme.MARGIN, vertical_margin)
        layout.addWidget(self.label, 1)

        self.buttons: dict[str, QPushButton] = {}
        for text, handler in (buttons or {}).items():
            button = QPushButton(text)
            self.buttons[text] = button
            button.clicked.connect(lambda _, handler=handler: handler())
            layout.addWidget(button)
        self.hide()

    def show_text(self, text: str, lines: int = 1) -> None:
        """Show the HTML `text`, or hide the banner if it is empty.

        Args:
            text: HTML. The caller must escape untrusted parts.
            lines: Minimum height in lines, so that the topology view does not move when the text
                changes.
        """
        self.label.setMinimumHeight(lines * self.label.fontMetrics().lineSpacing())
        if text != self.label.text():
            self.label.setText(text)
        is_shown = not self.isHidden()
        has_text = bool(text)
        if is_shown != has_text:
            self.setVisible(has_text)
