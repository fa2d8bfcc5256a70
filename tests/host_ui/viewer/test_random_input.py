"""Random clicks, drags and keys raise no exception. pytest-qt fails a test for one in a slot."""

from random import Random

import pytest
from PyQt6.QtCore import QPoint, Qt
from PyQt6.QtGui import QContextMenuEvent
from PyQt6.QtWidgets import QApplication, QFileDialog, QMessageBox, QWidget

from raftnow.client.connection import link
from raftnow.host_ui.presentation.lessons import FREE_PLAY, LESSONS
from raftnow.host_ui.viewer.pages import page
from raftnow.host_ui.viewer.widgets import ticker
from raftnow.host_ui.viewer.window import Window
from raftnow.tools.demo.demo import Demo
from tests.host_ui.viewer.user import LEFT
from tests.support.harness.isolation import SEED

KEYS = [
    getattr(Qt.Key, "Key_" + name)
    for name in (
        *"ABCDEFGHIJKLMNOPRSTUVWXYZ0123456789",  # Q would quit.
        *"Space Left Right Up Down End Home Return Escape Tab Delete Plus Minus F1 F3".split() * 2,
    )
]
MODIFIERS = [
    *[Qt.KeyboardModifier.NoModifier] * 4,
    Qt.KeyboardModifier.ShiftModifier,
    Qt.KeyboardModifier.ControlModifier,
]
# The last one is longer than the timeline that the viewer keeps.
JUMPS_MS = 1500, 8000, 60_000, 660_000


class RandomUser:
    """Acts on `window` without a plan. Create it before the window, whose clock it shifts."""

    window: Window

    def __init__(self, seed, qtbot, monkeypatch):
        self.random = Random(seed)
        self._qtbot = qtbot
        self._skipped_ms = 0
        clock_ms = link.clock_ms
        for module in (link, page, ticker):
            monkeypatch.setattr(module, "clock_ms", lambda: clock_ms() + self._skipped_ms)
        # A modal dialog would wait for ever.
        answers = QMessageBox.StandardButton.Yes, QMessageBox.StandardButton.Cancel
        monkeypatch.setattr(QMessageBox, "exec", lambda *_: self.random.choice(answers))
        for dialog in ("getOpenFileName", "getSaveFileName"):
            monkeypatch.setattr(QFileDialog, dialog, lambda *_, **__: ("", ""))
        monkeypatch.setattr(Window, "close", lambda *_: None)

    def act(self):
        weights = {
            self._click_anywhere: 30,
            self._click_in_picture: 25,
            self._press_key: 25,
            self._drag: 10,
            self._open_context_menu: 2,
            self._pause: 4,
            self._resize: 1,
            self._jump: 1,
        }
        (action,) = self.random.choices(list(weights), list(weights.values()))
        action()
        self._qtbot.wait(0)

    def _widget(self) -> QWidget:
        """Return the open pop-up, which grabs all input, or else any visible widget."""
        top = QApplication.activePopupWidget() or self.window
        widgets = [top, *top.findChildren(QWidget)]
        return self.random.choice([each for each in widgets if each.isVisible()])

    def _point_in(self, widget: QWidget) -> QPoint:
        x = self.random.randint(0, widget.width())
        y = self.random.randint(0, widget.height())
        return QPoint(x, y)

    def _close_popups(self):
        while popup := QApplication.activePopupWidget():
            popup.close()

    def _click_anywhere(self):
        widget = self._widget()
        click = self._qtbot.mouseDClick if self.random.random() < 0.1 else self._qtbot.mouseClick
        click(widget, LEFT, pos=self._point_in(widget))

    def _click_in_picture(self):
        """Click a frame, a part, a switch or a card, which a click anywhere rarely hits."""
        self._close_popups()
        view = self.window.topology
        boxes = [placed.box for placed in view.marks_in_flight()] * 3
        boxes += [box for box, _, _ in view.parts.areas]
        boxes += [*view.boxes.values(), *map(view.switch_of, view.boxes)]
        boxes += [box for node in view.boxes for _, box in view.editable_values(node)[:1]]
        if boxes:
            self._qtbot.mouseClick(view, LEFT, pos=self.random.choice(boxes).center().toPoint())

    def _press_key(self):
        self.window.activateWindow()
        widget = QApplication.activePopupWidget() or self.window.focusWidget() or self.window
        self._qtbot.keyClick(widget, self.random.choice(KEYS), self.random.choice(MODIFIERS))

    def _drag(self):
        self._close_popups()
        widget = self.random.choice([self.window.topology, self._widget()])
        end = self._point_in(widget) * 1.2  # It may end outside the widget.
        self._qtbot.mousePress(widget, LEFT, pos=self._point_in(widget))
        self._qtbot.mouseMove(widget, end)
        self._qtbot.mouseRelease(widget, LEFT, pos=end)

    def _open_context_menu(self):
        view = self.window.topology
        event = QContextMenuEvent(QContextMenuEvent.Reason.Mouse, self._point_in(view))
        QApplication.sendEvent(view, event)

    def _pause(self):
        self._qtbot.wait(self.random.randint(100, 1500))

    def _resize(self):
        self.window.resize(self.random.randint(700, 1400), self.random.randint(450, 900))

    def _jump(self):
        """Suspend the computer."""
        self._skipped_ms += self.random.choice(JUMPS_MS)


@pytest.mark.slow
@pytest.mark.parametrize("inputs", [150, pytest.param(2000, marks=pytest.mark.nightly)])
@pytest.mark.parametrize("view", ["demo", "lesson", "free play"])
def test_random_input_raises_no_exception(view, inputs, open_window, qtbot, monkeypatch, tmp_path):
    seed = int(SEED)
    with monkeypatch.context() as patch, Demo(5, seed=seed, file=tmp_path / "cluster.toml") as demo:
        user = RandomUser(seed, qtbot, patch)
        window = open_window(demo, is_demo=True)
        user.window = window
        for number in range(inputs):
            if number % 50 == 0:  # The user may have strayed into another view.
                return_to(view, window, user.random)
            user.act()


def return_to(view, window, random):
    if view == "demo" and not hasattr(window, "demo"):
        window.show_live()
    elif view == "lesson":
        window.open_lesson(random.choice(list(LESSONS)))
    elif view == "free play" and not hasattr(window, "free_play"):
        window.open_lesson(FREE_PLAY)
