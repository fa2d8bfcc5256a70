"""The user's choice of theme and zoom, which applies to all windows."""

from PyQt6.QtCore import QSize
from PyQt6.QtGui import QFontDatabase
from PyQt6.QtWidgets import QApplication

from raftnow.host_ui.viewer.widgets import theme
from raftnow.host_ui.viewer.widgets.preferences import Preferences

# Font sizes, in percent of the default size.
FONT_PERCENT_MIN = 80
FONT_PERCENT_MAX = 200
FONT_PERCENT_STEP = 10
POINTS_MIN = 10  # at 100 %
PLAIN_SIZE = 1366, 740  # In a window that is larger than this, in px, everything grows with it.
_GROWTH = 0.8  # The text grows less than the window, so that more rows fit.


class Appearance:
    """Applies the theme `look`, or else the saved one, and the saved font size."""

    def __init__(self, preferences: Preferences, look: theme.Theme | None = None) -> None:
        self._preferences = preferences
        self._window_zoom = 1.0
        theme.apply(look or theme.resolve(preferences.get("theme", "")))
        self.scale(preferences.get("letters", 100))

    def toggle_theme(self) -> None:
        """Toggle between light and dark, and save the choice.

        If the choice is the system's theme, the viewer follows the system again.
        """
        theme.apply(theme.LIGHT if theme.look.name == "dark" else theme.DARK)
        system_theme = theme.resolve()
        matches_system = theme.look == system_theme
        self._preferences.put("theme", "" if matches_system else theme.look.name)

    def follow_system(self) -> None:
        """Follow a change of the system's theme, unless the user has chosen a theme."""
        theme.apply(theme.resolve(self._preferences.get("theme", "")))

    def scale(self, percent: int) -> None:
        """Set the user's zoom in percent. All that is drawn follows the font's size."""
        self.percent = max(FONT_PERCENT_MIN, min(percent, FONT_PERCENT_MAX))
        self._preferences.put("letters", self.percent)
        default = QFontDatabase.systemFont(QFontDatabase.SystemFont.GeneralFont)
        font = QApplication.font()
        zoom = self._window_zoom * self.percent / 100
        font.setPointSizeF(max(default.pointSizeF(), POINTS_MIN) * zoom)
        QApplication.setFont(font)
        theme.apply(theme.look)  # The style sheet depends on the font size.

    def fit(self, window: QSize) -> None:
        """Follow the size of the window, in steps of a tenth."""
        width, height = PLAIN_SIZE
        excess = max(0, min(window.width() / width, window.height() / height) - 1)
        zoom = 1 + int(10 * _GROWTH * excess) / 10
        if zoom != self._window_zoom:
            self._window_zoom = zoom
            self.scale(self.percent)

    def enlarge_font(self) -> None:
        self.scale(self.percent + FONT_PERCENT_STEP)

    def shrink_font(self) -> None:
        self.scale(self.percent - FONT_PERCENT_STEP)
