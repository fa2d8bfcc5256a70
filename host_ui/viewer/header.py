"""The top of the window: the headline, a few buttons, and the bar that Details opens."""

from collections.abc import Iterable
from html import escape

from PyQt6.QtCore import Qt
from PyQt6.QtGui import QAction
from PyQt6.QtWidgets import (
    QFrame,
    QHBoxLayout,
    QLabel,
    QMenu,
    QMenuBar,
    QPushButton,
    QSizePolicy,
    QWidget,
)

from raftnow.host_ui.model.scene import Scene
from raftnow.host_ui.viewer import theme


class Header(QFrame):
    """The headline, a button for each of `menus` that is not empty, and one for `details`."""

    def __init__(self, menus: Iterable[QMenu], details: QAction) -> None:
        super().__init__()
        self.setObjectName("head")
        self.label = QLabel()
        self.label.setObjectName("big")
        self.label.setSizePolicy(QSizePolicy.Policy.Ignored, QSizePolicy.Policy.Preferred)
        self.via = QLabel()

        self.buttons = {}
        for menu in menus:
            if not menu.isEmpty():
                button = QPushButton(f"{menu.title()} ▾")
                button.setMenu(menu)
                self.buttons[menu.title()] = button

        button = QPushButton("Details")
        self.buttons["Details"] = button
        button.setToolTip("Show or hide the menus, the other panels, and all frames and events (D)")
        button.setCheckable(True)
        button.clicked.connect(details.setChecked)
        details.toggled.connect(button.setChecked)

        row = QHBoxLayout(self)
        row.setContentsMargins(theme.MARGIN, theme.GAP, theme.MARGIN, theme.GAP)
        row.addWidget(self.label, 1)
        row.addWidget(self.via)
        for button in self.buttons.values():
            row.addWidget(button)

    def refresh(self, scene: Scene, speed: float, via: str) -> None:
        """Show the headline of `scene`.

        Args:
            scene: What the topology view shows.
            speed: The speed of simulated time, which is shown unless it is 1.
            via: The board through which the cluster is watched, or "".
        """
        self.via.setText(theme.dimmed(escape(f"through {via}")) if via else "")

        summary = escape(scene.summary)
        if speed == 0:
            summary += " · time is stopped"
        elif speed != 1:
            summary += " · slow motion"
        self.label.setText(f"<b>{escape(scene.headline)}</b> &nbsp; {theme.dimmed(summary)}")


def details_bar(menus: Iterable[QMenu], buttons: Iterable[QWidget]) -> QFrame:
    """Return a bar with `menus` on the left and `buttons` on the right."""
    bar = QFrame()
    menu_bar = QMenuBar()
    for menu in menus:
        menu_bar.addMenu(menu)
    row = QHBoxLayout(bar)
    row.setContentsMargins(2, 4, theme.MARGIN, 4)
    row.addWidget(menu_bar, 1, Qt.AlignmentFlag.AlignVCenter)
    for button in buttons:
        row.addWidget(button)
    return bar
