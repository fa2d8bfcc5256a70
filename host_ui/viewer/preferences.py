"""The preferences of the user, such as the layout of the window. Kept by QSettings, as JSON."""

import json
from typing import Any

from PyQt6.QtCore import QSettings


class Preferences:
    """`settings`: a QSettings; None: nothing is saved."""

    def __init__(self, settings: QSettings | None = None):
        self._settings = settings

    @classmethod
    def of_user(cls) -> "Preferences":
        """The preferences of the user who runs this program."""
        scope = QSettings.Scope.UserScope
        return cls(QSettings(QSettings.Format.IniFormat, scope, "raftnow", "viewer"))

    def get(self, name: str, usual: Any) -> Any:
        """The value of `name`; `usual` if there is none, or one of another type."""
        try:
            value = json.loads(self._settings.value(name)) if self._settings else usual
        except (TypeError, ValueError, RecursionError):  # nothing there, or the file is damaged
            return usual
        return value if type(value) is type(usual) else usual

    def put(self, name: str, value: Any) -> None:
        """Save `value`, which JSON must be able to write."""
        if self._settings is not None:
            self._settings.setValue(name, json.dumps(value))
