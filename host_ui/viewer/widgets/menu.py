"""A menu whose shortcuts also work while it is open. An open QMenu only handles mnemonics."""

from PyQt6.QtCore import QKeyCombination, Qt
from PyQt6.QtGui import QAction, QKeyEvent, QKeySequence
from PyQt6.QtWidgets import QMenu

# Menu navigation keys.
NAVIGATION_KEYS = {Qt.Key.Key_Left, Qt.Key.Key_Right, Qt.Key.Key_Up, Qt.Key.Key_Down}


class Menu(QMenu):
    """A QMenu that closes and triggers an action when that action's shortcut is pressed."""

    def keyPressEvent(self, event: QKeyEvent) -> None:
        action = self._action_for(event)
        if action is None:
            super().keyPressEvent(event)
        else:
            self.close()
            action.trigger()

    def _action_for(self, event: QKeyEvent) -> QAction | None:
        """Return the enabled action whose shortcut was pressed, or None.

        Keys that navigate the menu do not count as shortcuts.
        """
        key = Qt.Key(event.key())
        modifiers = event.modifiers() & ~Qt.KeyboardModifier.KeypadModifier
        # If an item is highlighted, Space belongs to the menu too.
        if key in NAVIGATION_KEYS or (key == Qt.Key.Key_Space and self.activeAction()):
            return None

        pressed = [QKeySequence(QKeyCombination(modifiers, key))]
        # For a symbol such as "?", also try without Shift, because many keyboards need Shift just
        # to type it.
        is_symbol = key < Qt.Key.Key_AsciiTilde and not chr(key).isalnum()
        if is_symbol:
            modifiers &= ~Qt.KeyboardModifier.ShiftModifier
            pressed.append(QKeySequence(QKeyCombination(modifiers, key)))

        for action in self.actions():
            if action.isEnabled() and any(keys in action.shortcuts() for keys in pressed):
                return action
        return None
