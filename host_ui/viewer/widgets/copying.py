"""Ctrl+C copies the visible panel that was clicked last, as text with tabs."""

import re
from collections.abc import Callable, Iterable
from itertools import count

from PyQt6.QtCore import QEvent, QObject, Qt
from PyQt6.QtGui import QFocusEvent, QKeyEvent, QKeySequence
from PyQt6.QtWidgets import QApplication, QWidget

from raftnow.client.text.printing import printable, without_formula
from raftnow.host_ui.viewer.widgets.qt import not_null

_turns = count(1)


def _cell(text: str) -> str:
    """Return `text` so that a spreadsheet takes it for one cell, and not for a formula."""
    # The copy may be pasted into a terminal, which obeys escape codes.
    text = without_formula(re.sub(r"[^\t\r\n]+", lambda line: printable(line[0]), text))
    # The module csv would also double the quotes inside a sentence, where they do no harm.
    needs_quotes = re.search(r'^\s*"|[\t\r\n]', text)
    return '"' + text.replace('"', '""') + '"' if needs_quotes else text


def turn_to(section: QWidget) -> None:
    """Make Ctrl+C copy the panel in `section`, as a click on that panel would."""
    for copier in section.findChildren(Copier):
        copier.turn = next(_turns)


class Copier(QObject):
    """Takes Ctrl+C from `widget`.

    A click in a panel may pass the focus on. So the widgets that get it have a Copier, too.

    Args:
        widget: Owns the Copier.
        rows: Returns the texts of each row, if `widget` is a panel.
        has_selection: Returns True if `widget` would copy something by itself.
    """

    def __init__(
        self,
        widget: QWidget,
        rows: Callable[[], Iterable[Iterable[str]]] | None = None,
        has_selection: Callable[[], bool] = lambda: False,
    ) -> None:
        super().__init__(widget)
        self.widget = widget
        self.rows = rows
        self.turn = 0  # The higher it is, the later the user has turned to `widget`.
        self._has_selection = has_selection
        widget.installEventFilter(self)

    def eventFilter(self, widget: QWidget, event: QEvent) -> bool:
        if isinstance(event, QKeyEvent) and event.type() == QEvent.Type.KeyPress:
            if event.matches(QKeySequence.StandardKey.Copy):
                return self._copy(not_null(widget.window()))
            is_used = bool(event.text())
        elif isinstance(event, QFocusEvent):
            is_used = event.gotFocus() and event.reason() != Qt.FocusReason.OtherFocusReason
        else:
            is_used = event.type() == QEvent.Type.MouseButtonPress
        if is_used:
            self.turn = next(_turns)
        return False

    def _copy(self, window: QWidget) -> bool:
        """Copy a panel. Return False instead if the user has selected some text since."""
        panels = [one for one in window.findChildren(Copier) if one.rows and one.widget.isVisible()]
        panel = max(panels, key=lambda one: one.turn, default=self)
        if panel.rows is None or (self.turn >= panel.turn and self._has_selection()):
            return False
        text = "".join("\t".join(map(_cell, row)) + "\n" for row in panel.rows())
        not_null(QApplication.clipboard()).setText(text)
        return True
