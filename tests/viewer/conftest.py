"""Fixtures for the viewer's tests, which need Qt but no display, and run in simulated time."""

import functools
import os
import time

import pytest

from tests.harness import needs
from tests.harness.waiting import wait_until

os.environ["QT_QPA_PLATFORM"] = "offscreen"  # a window system would keep real time

FRAME_S = 0.05


def pytest_pycollect_makemodule():
    needs.skip_without("qt")


@pytest.fixture
def qtbot(qtbot, simulated_time, monkeypatch):
    """Return pytest-qt's fixture, whose waits let simulated time pass and draw the frames."""
    from PyQt6.QtCore import QEvent, QTimer
    from PyQt6.QtWidgets import QApplication

    running = []

    class SteppedTimer(QTimer):
        def start(self, interval_ms: int) -> None:
            running.append(self)

        def stop(self) -> None:
            running[:] = [timer for timer in running if timer is not self]

    def step() -> None:
        time.sleep(FRAME_S)
        for timer in list(running):
            timer.timeout.emit()
        QApplication.processEvents()
        QApplication.sendPostedEvents(None, QEvent.Type.DeferredDelete)

    def wait(ms: int) -> None:
        for _ in range(max(1, round(ms / 1000 / FRAME_S))):
            step()

    monkeypatch.setattr("raftnow.host_ui.viewer.window.QTimer", SteppedTimer)
    qtbot.wait, qtbot.waitUntil = wait, functools.partial(wait_until, step=step)
    return qtbot
