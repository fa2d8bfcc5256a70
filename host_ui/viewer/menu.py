"""A menu whose shortcuts also work while it is open. In a menu of Qt, only the underlined letters
do."""

from PyQt6.QtCore import QKeyCombination, Qt
from PyQt6.QtGui import QAction, QKeyEvent, QKeySequence
from PyQt6.QtWidgets import QMenu

# Keys that move through menus.
MOVE = {Qt.Key.Key_Left, Qt.Key.Key_Right, Qt.Key.Key_Up, Qt.Key.Key_Down}


class Menu(QMenu):
    """If a shortcut is pressed, the menu closes and its action runs."""

    def keyPressEvent(self, event: QKeyEvent) -> None:
        action = self._meant(event)
        if action is None:
            super().keyPressEvent(event)
        else:
            self.close()
            action.trigger()

    def _meant(self, event: QKeyEvent) -> QAction | None:
        key, held = Qt.Key(event.key()), event.modifiers() & ~Qt.KeyboardModifier.KeypadModifier
        if key in MOVE or key == Qt.Key.Key_Space and self.activeAction():
            return None
        pressed = [QKeySequence(QKeyCombination(held, key))]
        # Many keyboards need Shift for signs such as "?".
        if key < Qt.Key.Key_AsciiTilde and not chr(key).isalnum():
            held &= ~Qt.KeyboardModifier.ShiftModifier
            pressed.append(QKeySequence(QKeyCombination(held, key)))
        actions = [action for action in self.actions() if action.isEnabled()]
        return next((a for a in actions if any(one in a.shortcuts() for one in pressed)), None)
