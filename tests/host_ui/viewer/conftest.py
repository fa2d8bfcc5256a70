"""Fixtures for the viewer's tests, which need Qt but no display, and run in simulated time."""

import contextlib
import functools
import time
from unittest import mock

import pytest

from raftnow.client.connection.link import Link
from raftnow.client.operations.simulation_control import SimulationControl
from raftnow.tools.sim.scenario.scenario import run_scenario
from tests.support.harness import needs
from tests.support.harness.waiting import wait_until

FRAME_S = 0.05


def pytest_pycollect_makemodule():
    needs.skip_without("qt")


def pytest_itemcollected(item):
    item.add_marker(pytest.mark.needs("qt"))


@pytest.fixture(scope="session")
def qapp_args():
    return ["raftnow", "-style", "Fusion"]


@pytest.fixture
def qtbot(qtbot, simulated_time, monkeypatch):
    """Return pytest-qt's fixture, patched to advance simulated time and redraw while it waits."""
    from PyQt6.QtCore import QEvent, QTimer
    from PyQt6.QtWidgets import QApplication

    running = []

    class SteppedTimer(QTimer):
        """A timer that fires at each `step`, instead of in real time."""

        def start(self, interval_ms: int) -> None:
            running.append(self)

        def stop(self) -> None:
            running[:] = [timer for timer in running if timer is not self]

    def step() -> None:
        """Let one frame of simulated time pass, fire the timers, and process Qt's events."""
        time.sleep(FRAME_S)
        for timer in list(running):
            timer.timeout.emit()
        QApplication.processEvents()
        QApplication.sendPostedEvents(None, QEvent.Type.DeferredDelete)

    def wait(ms: int) -> None:
        """Let about `ms` pass, and at least one frame."""
        frames = round(ms / 1000 / FRAME_S)
        for _ in range(max(1, frames)):
            step()

    monkeypatch.setattr("raftnow.host_ui.viewer.widgets.ticker.QTimer", SteppedTimer)
    qtbot.wait = wait
    qtbot.waitUntil = functools.partial(wait_until, step=step)
    return qtbot


@pytest.fixture
def simulated(monkeypatch):
    """Make a window treat its cluster as simulated, and return the mock of its controls."""
    # A mock matches a protocol only if its methods exist before their first use.
    controls = mock.create_autospec(SimulationControl, instance=True, state=None)
    monkeypatch.setattr(
        "raftnow.host_ui.viewer.source.feed.SimulationControl", lambda link: controls
    )
    return controls


@pytest.fixture
def open_window(qapp, qtbot, tmp_path):
    """Yield a function that opens a focused window, for a Demo, a `lesson` or a `replay`.

    The window treats a Demo as boards, unless it gets `is_demo` or some of the DemoHooks.
    """
    from raftnow.host_ui.viewer.source.live_cluster import DemoHooks, LiveCluster
    from raftnow.host_ui.viewer.widgets import theme
    from tests.host_ui.viewer.user import SeenWindow

    def follow(demo, is_demo, hooks):
        link = links.enter_context(Link.to(demo.cluster))
        defaults = DemoHooks(push=pytest.fail, set_aside=lambda _: None)
        demo_hooks = defaults._replace(**hooks) if is_demo or hooks else None
        return LiveCluster(link, "raftnow", tmp_path / "recordings", demo_hooks)

    def open_focused(
        demo=None, look=theme.DARK, preferences=None, lesson="", replay=None, is_demo=False, **hooks
    ):
        cluster = follow(demo, is_demo, hooks) if demo else None
        window = SeenWindow(cluster, run_scenario, preferences, look)
        if lesson:
            window.open_lesson(lesson)
        elif replay is not None:
            window.show_replay(replay, "raftnow")
        else:
            window.show_live()
        qtbot.addWidget(window, before_close_func=lambda window: window.page.abandon())
        window.show()
        window.activateWindow()
        qapp.processEvents()
        return window

    with contextlib.ExitStack() as links:
        yield open_focused


@pytest.fixture
def window(open_window, cluster, qtbot):
    """Return the window of `cluster` in real time, once it shows the five values of each node."""
    window = open_window(cluster)
    window.commands.by_name["real time"].trigger()

    def is_last_cell_filled():
        cell = window.panels.store.item(4, 4)
        return cell is not None and cell.text() == "0"

    qtbot.waitUntil(lambda: window.model.leader() == 1 and window.isActiveWindow())
    qtbot.waitUntil(is_last_cell_filled)
    return window
