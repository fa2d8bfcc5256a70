"""Entry points that open the viewer for a cluster, a recording or a lesson."""

import logging
import os
import signal
from collections.abc import Callable
from pathlib import Path

from PyQt6.QtCore import QTimer
from PyQt6.QtWidgets import QApplication

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.connection.link import Link
from raftnow.client.observer.timeline.recording import Recording
from raftnow.client.observer.timeline.timeline import Replay
from raftnow.host_ui.presentation.scenario_player import ScenarioRun
from raftnow.host_ui.viewer.source.live_cluster import RECORDINGS, DemoHooks, LiveCluster
from raftnow.host_ui.viewer.widgets.exceptions import ExceptionReporter
from raftnow.host_ui.viewer.widgets.preferences import Preferences
from raftnow.host_ui.viewer.widgets.qt import application, not_null
from raftnow.host_ui.viewer.window import Window

_log = logging.getLogger(__name__)

TIMER_MAX_MS = 2**31 - 1  # Qt's limit

type RunScenario = Callable[[str], ScenarioRun]


def run(
    cluster: ClusterConfig,
    title: str = "raftnow",
    seconds: float = 0,
    run_scenario: RunScenario | None = None,
    recordings: Path = RECORDINGS,
    demo: DemoHooks | None = None,
) -> int:
    """Show the live `cluster` until the user or a signal closes the viewer.

    Args:
        cluster: The cluster's configuration.
        title: The window title.
        seconds: Close the viewer after this time; 0 means never.
        run_scenario: As for `Window`.
        recordings: As for `LiveCluster`.
        demo: As for `LiveCluster`.

    Returns:
        The exit code, which is 1 if the viewer has survived an exception.

    Raises:
        LinkError: The collector has no address.
    """
    with Link.to(cluster) as link:
        live = LiveCluster(link, title, recordings, demo)
        exit_code = _show(title, Window.show_live, run_scenario, live, seconds)
        if link.transport.crashes:
            _log.error("a board has crashed while the viewer was open")
        return exit_code


def replay(path: str, run_scenario: RunScenario) -> int:
    """Show the recording at `path`, and return the exit code when the viewer closes.

    Raises:
        RecordingError: The file is not a readable recording.
    """
    title = os.path.basename(path)
    timeline = Replay(Recording(path))
    return _show(title, lambda window: window.show_replay(timeline, title), run_scenario)


def teach(name: str, run_scenario: RunScenario) -> int:
    """Show the lesson `name`, and return the exit code. See `Window` for `run_scenario`."""
    return _show(name, lambda window: window.open_lesson(name), run_scenario)


def _show(
    title: str,
    open_page: Callable[[Window], None],
    run_scenario: RunScenario | None,
    cluster: LiveCluster | None = None,
    seconds: float = 0,
) -> int:
    """Run a window until it closes, and return the exit code. `open_page` gives its first page."""
    old_handlers = {}
    # Qt would hand each small shape to other threads, which costs more than painting it.
    os.environ.setdefault("QT_NO_GUI_THREADPOOL", "1")
    try:
        app = application() if QApplication.instance() else QApplication([title])
        app.setStyle("Fusion")
        app.setApplicationName(title)
        window = Window(cluster, run_scenario, Preferences.of_user())
        open_page(window)

        def close_after(ms: float) -> None:
            # Unlike `quit`, `exit` ends open dialogs too, and no window can refuse it.
            QTimer.singleShot(round(min(ms, TIMER_MAX_MS)), app.exit)

        for signal_number in (signal.SIGINT, signal.SIGTERM):
            # Only schedule the close, because Python may run this handler during a paint event.
            old_handlers[signal_number] = signal.signal(signal_number, lambda *_: close_after(0))
        not_null(app.styleHints()).colorSchemeChanged.connect(window.appearance.follow_system)
        window.show()
        if seconds > 0:
            close_after(1000 * seconds)
        with ExceptionReporter(window.messages.show_error) as exceptions:
            exit_code = app.exec()
            window.page.abandon()
            window.close()
        return 1 if exceptions.has_reported else exit_code
    finally:
        for signal_number, handler in old_handlers.items():
            signal.signal(signal_number, handler)
