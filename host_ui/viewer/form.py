"""The form in the Store panel, which writes a key and shows the progress of the write."""

from collections.abc import Callable

from PyQt6.QtCore import Qt, pyqtSignal
from PyQt6.QtGui import QKeyEvent
from PyQt6.QtWidgets import (
    QComboBox,
    QGridLayout,
    QLabel,
    QLineEdit,
    QPushButton,
    QSizePolicy,
    QWidget,
)

from raftnow.host_ui.client import requests
from raftnow.host_ui.client.link import Link
from raftnow.host_ui.client.node_names import read_node
from raftnow.host_ui.client.store_text import Key, read_key
from raftnow.host_ui.model.model import Model
from raftnow.host_ui.model.progress import steps, write
from raftnow.host_ui.viewer import theme
from raftnow.host_ui.viewer.qt import not_null
from raftnow.host_ui.viewer.theme import look

SIGNS = {requests.DONE: "✓", requests.STATE_REJECTED: "✕", requests.STATE_INDETERMINATE: "?"}
COLOURS = {
    requests.DONE: "good",
    requests.STATE_REJECTED: "bad",
    requests.STATE_INDETERMINATE: "warn",
}
SET = "set"
ADD = "add"
CAS = "set if"
DELETE = "delete"
# Operation -> tooltip.
WHAT = {
    SET: "Set the key to this value.",
    ADD: "Add this integer to the key's value. A negative integer subtracts.",
    CAS: "Set the key only if it has the expected value (compare-and-set).",
    DELETE: "Delete the key and its value.",
}


class Form(QWidget):
    """A form that sends writes through `link` and reads their progress from `model`."""

    escaped = pyqtSignal()  # The user has pressed Escape to leave the form.

    def __init__(self, link: Link, model: Model) -> None:
        super().__init__()
        self._link = link
        self._model = model
        self.command = None  # the most recent write
        self._shown = None  # the (text, colour) that `_show_text` has put into `result`

        self.what = QComboBox()
        self.what.addItems(WHAT)
        self.what.setAccessibleName("change")
        self.what.currentTextChanged.connect(self._show_fields_for)

        self.key = self._make_field("key", "goal", "An integer, or a name of at most 32 bytes.")
        tip = "If the current value differs, nothing changes. To expect no value, type: nothing"
        self.expected = self._make_field("if it is", "20", tip)
        tip = 'Such as 34, 21.5, true, hex:01ff, a string, or "0123". A key keeps its type.'
        self.value = self._make_field("value", "21", tip)
        tip = "The node that forwards the write to the leader. Leave it empty for any node."
        self.node = self._make_field("node", "any", tip)

        self.button = QPushButton("Change")
        self.button.setObjectName("main")
        self.button.setAutoDefault(True)
        self.button.clicked.connect(self.submit)
        self.retry_button = QPushButton("Try again")
        self.retry_button.setToolTip(
            "Retry through another node. The write is applied at most once."
        )
        self.retry_button.clicked.connect(lambda: self._run_and_show(self._retry))

        self.result = QLabel()
        self.result.setWordWrap(True)
        self.result.setAlignment(Qt.AlignmentFlag.AlignTop)
        self.result.setSizePolicy(QSizePolicy.Policy.Ignored, QSizePolicy.Policy.Preferred)

        self._lay_out()
        self._show_fields_for(SET)
        self.clear()

    def _make_field(self, name: str, example: str, tip: str) -> QLineEdit:
        field = QLineEdit()
        field.setPlaceholderText(example)
        field.setAccessibleName(name)
        field.setToolTip(tip)
        field.returnPressed.connect(self.submit)
        field.textEdited.connect(lambda: self._highlight(None))
        return field

    def _lay_out(self) -> None:
        """Arrange the widgets in three rows: the labels, the fields, and the result."""
        grid = QGridLayout(self)
        grid.setContentsMargins(theme.MARGIN, theme.GAP, theme.MARGIN, theme.GAP)
        grid.setHorizontalSpacing(theme.GAP)
        grid.setVerticalSpacing(2)

        self._labels = {}
        fields = (self.what, self.key, self.expected, self.value, self.node)
        for column, field in enumerate(fields):
            label = QLabel(field.accessibleName())
            self._labels[field] = label
            label.setObjectName("dim")
            label.setBuddy(field)
            grid.addWidget(label, 0, column)
            grid.addWidget(field, 1, column)

        grid.addWidget(self.button, 1, len(fields))
        grid.addWidget(self.retry_button, 2, len(fields))
        grid.addWidget(self.result, 2, 0, 1, len(fields))
        self.retry_button.hide()

    def _show_fields_for(self, what: str) -> None:
        """Show only the fields that the operation `what` needs."""
        self.what.setToolTip(WHAT[what])
        for field, is_shown in ((self.expected, what == CAS), (self.value, what != DELETE)):
            field.setVisible(is_shown)
            self._labels[field].setVisible(is_shown)

    def clear(self) -> None:
        """Empty the key and value fields, and forget the most recent write."""
        self.command = None
        self._shown = None
        for field in (self.key, self.expected, self.value):
            field.clear()
        self.result.setText("Any node accepts a write. The leader replicates it to all nodes.")
        self.result.setStyleSheet("")

    def fill(self, key: Key, node: int | None) -> None:
        """Fill in `key` and `node` (None for any), and move the focus to the value field."""
        self.node.setText("" if node is None else str(node))
        self.key.setText(str(key))
        self.value.setFocus()
        self.value.selectAll()

    def keyPressEvent(self, event: QKeyEvent) -> None:
        if event.key() == Qt.Key.Key_Escape:
            self.escaped.emit()
        else:
            super().keyPressEvent(event)

    def submit(self) -> None:
        """Send the write. If a field is invalid, highlight it and show the reason."""
        self._run_and_show(self._submit)

    def _run_and_show(self, action: Callable[[], None]) -> None:
        """Call `action`. If it raises ValueError, show the message and mark the invalid field."""
        self._highlight(None)
        try:
            action()
        except ValueError as error:
            self.command = None  # This stops `refresh` from overwriting the error message.
            self._highlight(self._field_named_in(str(error)))
            self._show_text(f"✕  {error}", "bad")
        self.refresh()

    def _field_named_in(self, error: str) -> QLineEdit:
        """Return the field that the message `error` is about. The default is the value field."""
        fields = {"node": self.node, "key": self.key, "expected": self.expected}
        for name, field in fields.items():
            # A message begins with the field's name, possibly after the article "a".
            if error.removeprefix("a ").startswith(name):
                return field
        return self.value

    def _submit(self) -> None:
        """Send the write that the fields describe. Raises ValueError if a field is invalid."""
        what = self.what.currentText()
        node = self._entered_node()
        key = read_key(_required_text(self.key, "key"))
        operands = []
        if what == CAS:
            operands.append(_required_text(self.expected, "expected value"))
        if what != DELETE:
            operands.append(_required_text(self.value, "value"))

        operation = "cas" if what == CAS else what
        self.command = write(self._link, self._model, operation, key, *operands, node=node)
        self._link.flush()

    def _entered_node(self) -> int | None:
        """Return the id of the node entered in the form, or None for any node."""
        text = self.node.text().strip()
        if not text:
            return None
        node = read_node(text, self._link.client.names)
        if node not in self._model.nodes:
            problem = f"node {node} is unknown"
            if self._model.nodes:
                problem += "; known nodes: " + ", ".join(map(str, self._model.node_ids()))
            raise ValueError(problem)
        return node

    def _retry(self) -> None:
        """Retry through any node. The write keeps its number, so it is applied at most once."""
        assert self.command is not None  # Without a command, the button is hidden.
        self._link.client.retry(self.command, None, self._link.now_ms())
        self._link.flush()

    def refresh(self) -> None:
        """Show the state of the most recent write."""
        # The sizes are set each time, because the user may have changed the font size.
        metrics = self.fontMetrics()
        for field in (self.key, self.expected, self.value, self.node):
            field.setMinimumWidth(metrics.horizontalAdvance("leader") + 24)
        self.result.setMinimumHeight(3 * metrics.height())

        command = self.command
        self.retry_button.setVisible(
            command is not None and command.state == requests.STATE_INDETERMINATE
        )
        if command is None:
            return
        text = f"{SIGNS.get(command.state, '→')}  {command.words}: {command.text}"
        if command.state != requests.STATE_REJECTED:
            stages = [
                f"● {step}" if done else f"○ {step}" for step, done in steps(command, self._model)
            ]
            text += "\n" + "   ".join(stages)
        self._show_text(text, COLOURS.get(command.state, "text"))

    def _highlight(self, wrong: QLineEdit | None) -> None:
        """Highlight and focus the invalid field `wrong`. With None, remove the highlight."""
        for field in (self.node, self.key, self.expected, self.value):
            field.setProperty("wrong", field is wrong)
            # Qt does not apply the style sheet again by itself when a property changes.
            style = not_null(field.style())
            style.unpolish(field)
            style.polish(field)
        if wrong is not None:
            wrong.setFocus()
            wrong.selectAll()

    def _show_text(self, text: str, colour: str) -> None:
        """Show `text` as the result, in the theme's colour with the name `colour`."""
        rgb = getattr(look, colour)
        shown = text, rgb
        if shown != self._shown:
            self._shown = shown
            self.result.setText(theme.plain(text))
            self.result.setStyleSheet(f"color: {rgb};")


def _required_text(field: QLineEdit, name: str) -> str:
    """Return the text in `field`. If there is none, raise a ValueError that mentions `name`."""
    text = field.text().strip()
    if not text:
        raise ValueError(f"{name} is missing")
    return text
