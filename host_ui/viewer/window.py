"""The main window, which puts the viewer's parts together and drives them.

    Feed             fills the history from a live cluster
    Panels           shows the model in tables, lists and charts, which Docks arranges
    Navigation       leads from a click in one panel to the others
    ClusterControls  acts on the nodes
    Actions          holds the menus and shortcuts of all these

A single timer processes the received frames and redraws the view. Receiving a frame never triggers
drawing, so the drawing cost does not depend on the frame rate.
"""

import os
from collections.abc import Callable
from html import escape
from pathlib import Path
from typing import Any

from PyQt6.QtCore import QEvent, QSize, Qt, QTimer
from PyQt6.QtGui import QCloseEvent, QDragEnterEvent, QDropEvent, QKeyEvent
from PyQt6.QtWidgets import (
    QAbstractButton,
    QAbstractItemView,
    QComboBox,
    QLineEdit,
    QMainWindow,
    QMenu,
)

from raftnow.host_ui.client.link import Link, clock_ms
from raftnow.host_ui.model.lessons import LESSONS
from raftnow.host_ui.model.model import Model
from raftnow.host_ui.model.player import Player
from raftnow.host_ui.model.recording import Recording, RecordingError
from raftnow.host_ui.model.timeline import History, Replay
from raftnow.host_ui.viewer import theme
from raftnow.host_ui.viewer.actions import Actions, playback_rows
from raftnow.host_ui.viewer.app_drop import AppDrop
from raftnow.host_ui.viewer.appearance import Appearance
from raftnow.host_ui.viewer.banner import Banner
from raftnow.host_ui.viewer.cluster_controls import ClusterControls
from raftnow.host_ui.viewer.demo_panels import DemoBanner
from raftnow.host_ui.viewer.docks import Docks, column
from raftnow.host_ui.viewer.faults import FaultBanner
from raftnow.host_ui.viewer.feed import Feed
from raftnow.host_ui.viewer.header import Header, details_bar
from raftnow.host_ui.viewer.invariants import InvariantBanner
from raftnow.host_ui.viewer.keys import FILE, HELP, VIEW, Row, help_text
from raftnow.host_ui.viewer.lesson_banner import LessonBanner
from raftnow.host_ui.viewer.messages import Messages
from raftnow.host_ui.viewer.navigation import Navigation
from raftnow.host_ui.viewer.panels import Panels
from raftnow.host_ui.viewer.preferences import Preferences
from raftnow.host_ui.viewer.qt import not_null
from raftnow.host_ui.viewer.recordings import ask_to_open, ask_to_save
from raftnow.host_ui.viewer.topology import TopologyView

FRAME_MS = 25
TEXT_MS = 100  # Texts and tables are updated less often than the topology view.
READ_S = 0.008  # time budget for loading a recording in each repaint
# The window has this size in px, if the screen is large enough.
SIZE = 1366, 820
# The borders and the title bar are assumed to add this width and height, in px. Their real size is
# known only later.
FRAME = 4, 48
FOLDER = "recordings"
# Each pair is (widget class, keys). While such a widget has the focus, it receives those keys, and
# they trigger no shortcut.
OWN_KEYS = (
    (QAbstractButton | QComboBox, {Qt.Key.Key_Space}),
    (QAbstractItemView, {Qt.Key.Key_Left, Qt.Key.Key_Right, Qt.Key.Key_Home, Qt.Key.Key_End}),
)


class Window(QMainWindow):
    """The viewer's main window, for a live cluster or a replay.

    Args:
        link: The connection to a live cluster, or None for a replay.
        title: The window title.
        look: The theme. None follows the preferences, or else the system.
        replay: The history to show if there is no link.
        recordings: The directory in which an alarm's recording is saved.
        preferences: The user's saved preferences.
        run_scenario: `run_scenario(name)` runs a scenario and returns its History. None disables
            lessons.
        load: Compiles an app that is dropped on the window (see AppDrop).
        lesson: The name of the lesson in `replay`, if it is one.
        offers_examples: Whether this is the demo, whose examples the user can choose.
    """

    # The windows of lessons and recordings are kept here, or Python would destroy them.
    others = []

    def __init__(
        self,
        link: Link | None,
        title: str,
        look: theme.Theme | None = None,
        replay: History | None = None,
        recordings: str = FOLDER,
        preferences: Preferences | None = None,
        run_scenario: Callable[[str], History] | None = None,
        load: Callable | None = None,
        lesson: str = "",
        offers_examples: bool = False,
    ) -> None:
        super().__init__()
        self.link = link
        self.preferences = preferences or Preferences()
        self.appearance = Appearance(self.preferences, look)
        self.messages = Messages(self)
        self._run_scenario = run_scenario
        self._text_due_ms = 0

        self._feed = Feed(link, Path(recordings)) if link else None
        history = self._feed.history if self._feed else replay
        assert history is not None, "give either a link or a replay"
        self.history: History = history
        self.player = Player(history, live=link is not None)
        # This is False while a recording is still being loaded.
        self._is_loaded = replay is None
        self._drop = None
        if self._feed is not None and load is not None:
            self._drop = AppDrop(self._feed.link, load, self._feed.note)

        self._make_parts(lesson, offers_examples)
        self._lay_out()
        self._restore_preferences()
        self.setWindowTitle(self.lesson.lesson.title if self.lesson else title)
        self.setAcceptDrops(self._drop is not None)
        for field in self.findChildren(QLineEdit):
            # A dropped app must reach the window. A text field would take the drop, and paste the
            # path.
            field.setAcceptDrops(False)

        self._show_texts()
        self._timer = QTimer(self)
        self._timer.timeout.connect(self._tick)
        self._timer.start(FRAME_MS)

    @property
    def model(self) -> Model:
        """The state of the cluster at the displayed time."""
        return self.player.model

    def now_ms(self) -> int:
        """Return the link's time in ms, or the host's clock for a replay."""
        return clock_ms() if self.link is None else self.link.now_ms()

    # Construction.

    def _make_parts(self, lesson: str, offers_examples: bool) -> None:
        """Create the topology view, the banners, the actions and the panels, and connect them."""
        feed = self._feed
        player = self.player
        show_error = self.messages.show_error
        simulated = feed.simulated if feed else None

        self.lesson = LessonBanner(lesson, player, self._open_lesson) if lesson else None
        shows = self.lesson.lesson.shows if self.lesson else ()
        self.topology = TopologyView(self.model, shows)
        self.demo = DemoBanner(feed.simulated) if feed and offers_examples else None
        self.faults = FaultBanner(self.link, player, self.topology, simulated, show_error)
        self.invariants = InvariantBanner(player, self._show_invariants)
        self.error_banner = Banner("error")

        self.commands = Actions(self)  # Qt already uses the name `actions`.
        self.commands.add(self._rows())
        self.commands.add(playback_rows(player))
        self.panels = Panels(player, feed, self.commands.by_name, shows)
        self.setCentralWidget(self.topology)
        self.docks = Docks(self, self.panels.by_name(), self.preferences, shows)
        self.navigation = Navigation(
            player, self.topology, self.panels, self.docks, self.commands, self.demo, show_error
        )
        self._controls = ClusterControls(
            feed, player, self.topology, self.faults, self.commands, show_error
        )

    def _rows(self) -> list[Row]:
        """Return the actions that concern the window as a whole."""
        appearance = self.appearance
        return [
            Row("open", FILE, "&Open recording…", "Ctrl+O", self._open),
            Row("save", FILE, "&Save recording…", "Ctrl+S", self._save),
            Row("quit", FILE, "&Quit", "Ctrl+Q", self.close),
            Row("theme", VIEW, "&Light or dark", "Ctrl+T", appearance.toggle_theme),
            Row("bigger", VIEW, "&Bigger text", "Ctrl++; Ctrl+=", appearance.enlarge_font),
            Row("smaller", VIEW, "&Smaller text", "Ctrl+-", appearance.shrink_font),
            Row("whole", VIEW, "&Full screen", "F11", self._set_full_screen, is_switch=True),
            Row("details", VIEW, "&Details", "D", self._show_details, is_switch=True),
            Row("motion", VIEW, "&Animation", "", self._set_animation, is_switch=True),
            Row("layout", VIEW, "&Reset layout", "", lambda: self.docks.reset()),
            Row("invariants", HELP, "Safety &invariants", "F3", self._show_invariants),
            Row("help", HELP, "&Keys", "F1; ?", self._show_keys),
        ]

    def _lay_out(self) -> None:
        """Stack the header, the details bar and the banners at the top, and size the window."""
        menus = self.commands.menus
        menus[VIEW].addSeparator()
        menus[VIEW].addActions(self.docks.actions.values())
        self._bar = details_bar(menus.values(), [self.invariants.summary, *self.docks.buttons])

        self.lessons = QMenu("Lessons", self)
        # A window that cannot run scenarios offers no lessons.
        lessons = LESSONS if self._run_scenario else {}
        for number, (name, title) in enumerate(lessons.items(), 1):
            action = not_null(self.lessons.addAction(f"&{number}  {title}"))
            action.triggered.connect(lambda _, name=name: self._open_lesson(name))
        header_menus = [self.lessons, self.demo.menu] if self.demo else [self.lessons]
        self.header = Header(header_menus, self.commands.by_name["details"])

        banners = self.demo, self.lesson, self.invariants, self.error_banner, self.faults
        self.setMenuWidget(column(self.header, self._bar, *banners))
        available = not_null(self.screen()).availableSize() - QSize(*FRAME)
        # Without an explicit minimum size, Qt would assume a width of 320 px, and reserve the
        # height that the banners' wrapped text needs at that width.
        self.setMinimumSize(720, 480)
        self.resize(available.boundedTo(QSize(*SIZE)))

    def _restore_preferences(self) -> None:
        self.docks.restore()
        # A lesson starts without Details, whatever the user has saved.
        has_details = self.lesson is None and self.preferences.get("details", False)
        self._show_details(has_details)
        self.commands.by_name["details"].setChecked(has_details)
        has_motion = self.preferences.get("motion", True)
        self._set_animation(has_motion)
        self.commands.by_name["motion"].setChecked(has_motion)

    # Periodic work.

    def _tick(self) -> None:
        """Process new input and redraw the view. The timer calls this every FRAME_MS."""
        now_ms = self.now_ms()
        if self._feed is not None:
            self._feed.tick(now_ms)
            if self._drop is not None:
                self._drop.tick(now_ms)
            self.faults.tick(now_ms)
        elif not self._is_loaded:
            self._is_loaded = self.history.read(READ_S)

        self.player.advance(now_ms)
        simulation = None  # It stays None unless the window shows simulated nodes live.
        if self.link and self.player.live:
            simulation = self.link.client.subscription.state
        is_full_speed = self.player.live and (simulation is None or simulation.speed >= 1)
        self.topology.are_marks_clickable = not is_full_speed
        parts = simulation.nodes if simulation else None
        self.topology.show_moment(self.player.model, self.player.at_ms, parts)

        # This timer uses the host's clock, because simulated time may be stopped.
        if clock_ms() >= self._text_due_ms:
            self._text_due_ms = clock_ms() + TEXT_MS
            self._show_texts()

    def _show_texts(self) -> None:
        """Update the header, the banners and the panels."""
        player = self.player
        feed = self._feed
        ago_s = (self.history.last_ms - player.at_ms) / 1000
        is_past = player.is_history_growing and not player.live
        self.topology.past = f"{ago_s:.1f} s ago. Press End to return to now" if is_past else None
        self.commands.by_name["pause"].setText("&Pause" if player.playing else "&Play")

        state = feed.simulated.state if feed else None
        via = self.link.via() if self.link else ""
        self.header.refresh(self.topology.scene, state.speed if state else 1, via)
        for banner in filter(None, (self.invariants, self.demo, self.lesson)):
            banner.refresh()
        self.navigation.refresh_form()
        self.panels.refresh()

        if feed is not None:
            self.error_banner.show_text("<br>".join(map(escape, feed.problems())))
            # In the demo, the Output panel opens as soon as a node prints. With real boards it does
            # not, because they print at every boot.
            self.docks.offer("output", feed.history.output.has_printed and self.demo is not None)
        plays_recording = not player.is_history_growing and self.lesson is None
        self.docks.offer("timeline", is_past or plays_recording)
        self.docks.fit()

    # User actions.

    def _set_full_screen(self, on: bool) -> None:
        if on:
            self.showFullScreen()
        else:
            self.showNormal()

    def _set_animation(self, on: bool) -> None:
        self.preferences.put("motion", on)
        self.topology.moving.motion = on

    def _show_details(self, on: bool) -> None:
        """Show or hide what only an expert needs. Hiding also restores the default layout."""
        if self.lesson is None:
            self.preferences.put("details", on)
        self._bar.setVisible(on)
        self.panels.events.show_details(on)
        # A lesson shows the heartbeats even without Details.
        self.topology.moving.beats = on or self.lesson is not None
        # This method also runs at startup, before the window is visible. Keep the layout then.
        if not on and self.isVisible():
            self.navigation.leave_form()
            self.docks.reset()
        # Focus the topology view, so that no text field swallows the single-key shortcuts.
        self.topology.setFocus()

    def _open(self) -> None:
        """Let the user choose a recording, and show it in another window."""
        try:
            if path := ask_to_open(self):
                self._open_window(os.path.basename(path), replay=Replay(Recording(path)))
        except RecordingError as error:
            self.messages.show_error(str(error))

    def _save(self) -> None:
        try:
            ask_to_save(self, self.history)
        except RecordingError as error:
            self.messages.show_error(str(error))

    def _show_invariants(self) -> None:
        self.messages.show("Safety invariants", self.invariants.table())

    def _show_keys(self) -> None:
        self.messages.show("Keys", help_text(self.commands.rows, self.docks.docks))

    def _open_lesson(self, name: str) -> None:
        """Show the lesson in another window."""
        assert self._run_scenario is not None
        self._open_window(name, replay=self._run_scenario(name), lesson=name)

    def _open_window(self, title: str, **options: Any) -> None:
        """Open another window. `options` are those of Window."""
        options |= {"preferences": self.preferences, "run_scenario": self._run_scenario}
        window = Window(None, title, **options)
        window.show()
        self.others.append(window)

    # Qt event handlers.

    def event(self, event: QEvent) -> bool:
        """Let a focused button or table handle Space and arrow keys before the shortcuts do."""
        if isinstance(event, QKeyEvent) and event.type() == QEvent.Type.ShortcutOverride:
            focus = self.focusWidget()
            if any(
                isinstance(focus, widget_class) and event.key() in keys
                for widget_class, keys in OWN_KEYS
            ):
                event.accept()
                return True
        return super().event(event)

    def dragEnterEvent(self, event: QDragEnterEvent) -> None:
        if not_null(event.mimeData()).hasUrls():
            event.acceptProposedAction()

    def dropEvent(self, event: QDropEvent) -> None:
        """Send the dropped app to all nodes."""
        assert self._drop is not None  # Without an AppDrop, the window accepts no drops.
        urls = not_null(event.mimeData()).urls()
        try:
            if len(urls) > 1:
                raise ValueError("Drop one file, or one folder that has all the files of your app.")
            self._drop.take(urls[0].toLocalFile(), self.history.model)
        except ValueError as error:
            self.messages.show_error(str(error))

    def closeEvent(self, event: QCloseEvent) -> None:
        self._timer.stop()
        if self.link is not None:
            # Closing the live window also closes the lessons and recordings that it has opened.
            for other in self.others:
                other.close()
        # Save the layout after the other windows have closed, or they would overwrite it.
        self.docks.save()
        super().closeEvent(event)
