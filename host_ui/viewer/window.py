"""The main window, which connects the link, the model and the panels.

A single timer processes the received frames and redraws the view. Receiving a frame never triggers
drawing, so the drawing cost does not depend on the frame rate.
"""

import os
import pathlib
import time
from collections.abc import Callable, Collection
from html import escape
from typing import Any

from PyQt6.QtCore import QEvent, QPoint, QSize, Qt, QTimer
from PyQt6.QtGui import QAction, QCloseEvent, QDragEnterEvent, QDropEvent, QKeyEvent, QKeySequence
from PyQt6.QtWidgets import (
    QAbstractButton,
    QAbstractItemView,
    QComboBox,
    QLineEdit,
    QMainWindow,
    QMenu,
    QMessageBox,
    QSizePolicy,
)

from raftnow.host_ui.client.link import Link, clock_ms
from raftnow.host_ui.client.requests import DONE
from raftnow.host_ui.client.simulated import first_button
from raftnow.host_ui.client.simulation_control import SimulationControl
from raftnow.host_ui.model.events import Event, Mark
from raftnow.host_ui.model.examples import NO_APP
from raftnow.host_ui.model.lessons import LESSONS
from raftnow.host_ui.model.model import Model
from raftnow.host_ui.model.node_actions import is_news
from raftnow.host_ui.model.player import Player
from raftnow.host_ui.model.recording import Recording, RecordingError
from raftnow.host_ui.model.store_table import node_heads, store_table
from raftnow.host_ui.model.timeline import History, Live, Replay
from raftnow.host_ui.viewer import theme
from raftnow.host_ui.viewer.app_drop import AppDrop
from raftnow.host_ui.viewer.appearance import Appearance
from raftnow.host_ui.viewer.banner import Banner
from raftnow.host_ui.viewer.demo_panels import DemoBanner
from raftnow.host_ui.viewer.docks import Docks, column, is_seen
from raftnow.host_ui.viewer.empty_store import EmptyStoreOffer
from raftnow.host_ui.viewer.events import Events, Frames
from raftnow.host_ui.viewer.faults import IN_THE_PAST, FaultBanner
from raftnow.host_ui.viewer.form import Form
from raftnow.host_ui.viewer.header import Header, details_bar
from raftnow.host_ui.viewer.invariants import InvariantBanner
from raftnow.host_ui.viewer.keys import FILE, HELP, MENUS, NODE, PANELS, TIME, VIEW, Row, help_text
from raftnow.host_ui.viewer.lesson_banner import LessonBanner
from raftnow.host_ui.viewer.menu import Menu
from raftnow.host_ui.viewer.output import Output
from raftnow.host_ui.viewer.plot import PlotPanel
from raftnow.host_ui.viewer.preferences import Preferences
from raftnow.host_ui.viewer.qt import not_null
from raftnow.host_ui.viewer.recordings import ask_to_open, ask_to_save, save_alarm
from raftnow.host_ui.viewer.status import StatusMonitor
from raftnow.host_ui.viewer.tables import LogTable, Table, of_nodes
from raftnow.host_ui.viewer.timeline import Timeline
from raftnow.host_ui.viewer.topology import TopologyView

FRAME_MS = 25
TEXT_MS = 100  # texts and tables change less often than the topology view
OPENING_MS = 1500  # grace period before connection errors are shown
SLOW = 0.1  # slow motion: simulated seconds per real second
READ_S = 0.008  # time budget for loading a recording in each repaint
SIZE = 1366, 820  # px, if the screen is large enough
FRAME = 4, 48  # px allowed for borders and title bar, whose real size is only known later
FOLDER = "recordings"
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

    others = []  # lesson and recording windows, referenced so that they are not destroyed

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
        if replay is None:
            assert link is not None, "give either a link or a replay"
            self.history: History = Live(link.cluster, link.now_ms())
        else:
            self.history = replay
        self.player = Player(self.history, live=replay is None)
        self.recordings = pathlib.Path(recordings)
        self._is_alarm_kept = False
        self.preferences = preferences or Preferences()
        self._simulated = link and SimulationControl(link)
        self._status = None if link is None else StatusMonitor(link, self._simulated)
        self._run_scenario = run_scenario
        self._drop = None if link is None or load is None else AppDrop(link, load, self._show_text)
        self.setAcceptDrops(self._drop is not None)
        self._is_read = replay is None  # whether the recording is fully loaded
        self._opened_ms = self.now_ms()
        self._text_due_ms = 0
        self.appearance = Appearance(self.preferences, look)
        self.setWindowTitle(title)
        self._make_panels(lesson, offers_examples)
        self.rows = self._rows()
        self._make_actions()
        self.timeline = Timeline(self.player, self.actions_by_name)
        self._lay_out()
        self._connect()
        for field in self.findChildren(QLineEdit):
            field.setAcceptDrops(False)  # it would paste the path of a dropped app
        space = not_null(self.screen()).availableSize() - QSize(*FRAME)
        self.setMinimumSize(720, 480)  # else Qt reserves the height of banners wrapped to 320 px
        self.resize(space.boundedTo(QSize(*SIZE)))
        self.docks.restore()
        self._show_details(not lesson and self.preferences.get("details", False))
        self.actions_by_name["details"].setChecked(self._has_details)
        self.actions_by_name["motion"].setChecked(self.preferences.get("motion", True))
        self._animate(self.actions_by_name["motion"].isChecked())
        self._show_texts(self._opened_ms)
        self._timer = QTimer(self)
        self._timer.timeout.connect(self._frame)
        self._timer.start(FRAME_MS)

    @property
    def model(self) -> Model:
        """The state of the cluster at the displayed time."""
        return self.player.model

    @property
    def _live(self) -> Live:
        """The live history. Only valid in a window that has a link."""
        assert isinstance(self.history, Live)
        return self.history

    def now_ms(self) -> int:
        """Return the link's time in ms, or the host's clock for a replay."""
        return clock_ms() if self.link is None else self.link.now_ms()

    # Panels, menus and layout.

    def _make_panels(self, lesson: str, offers_examples: bool) -> None:
        self.lesson = self.demo = self.form = self.output = self.offer = None
        self._shows: Collection[str] = ()
        if lesson:
            self.lesson = LessonBanner(lesson, self.player, self._teach)
            self._shows = self.lesson.lesson.shows
            self.setWindowTitle(self.lesson.lesson.title)
        if offers_examples and self._simulated is not None:
            self.demo = DemoBanner(self._simulated)
        self.topology = TopologyView(self.model, self._shows)
        self.faults = FaultBanner(
            self.link, self.player, self.topology, self._simulated, self.show_error
        )
        self.invariants = InvariantBanner(self.player, self._hold_at, self._explain)
        self.error_banner = Banner("error")
        self.store = Table("stores of the nodes")
        self.nodes = Table("what is known of the nodes")
        self.logs = LogTable(self._shows)
        self.events = Events(self.history.model, self.history.wall_ms)
        self.frames = Frames(self.history)
        self.plot = PlotPanel(self.player)
        for panel in (self.store, self.logs, self.events.view):
            panel.setProperty("large", True)  # see the style sheet
        if self.link is not None:
            self.offer = EmptyStoreOffer(self.link)
            self.output = Output(self._live.output)
            self.form = Form(self.link, self.history.model)
            self.form.escaped.connect(self._leave_form)
            if self.demo is not None:
                self.demo.menu.triggered.connect(self.form.clear)
        self._is_form_wanted = self.demo is None

    def _rows(self) -> tuple[Row, ...]:
        """Return all menu and shortcut actions, except those for panels and lessons."""
        player, faults, appearance = self.player, self.faults, self.appearance
        return (
            Row("open", FILE, "&Open recording…", "Ctrl+O", self._open),
            Row("save", FILE, "&Save recording…", "Ctrl+S", self._save),
            Row("quit", FILE, "&Quit", "Ctrl+Q", self.close),
            Row("theme", VIEW, "&Light or dark", "Ctrl+T", appearance.toggle_theme),
            Row("bigger", VIEW, "&Bigger text", "Ctrl++; Ctrl+=", appearance.bigger),
            Row("smaller", VIEW, "&Smaller text", "Ctrl+-", appearance.smaller),
            Row("whole", VIEW, "&Full screen", "F11", self._use_whole_screen, True),
            Row("details", VIEW, "&Details", "D", self._show_details, True),
            Row("motion", VIEW, "&Animation", "", self._animate, True),
            Row("layout", VIEW, "&Reset layout", "", lambda: self.docks.reset()),
            Row("pause", TIME, "&Pause", "Space", player.toggle),
            Row("back", TIME, "One frame &back", "Left", lambda: player.step(-1)),
            Row("step", TIME, "One frame &forward", "Right; .", lambda: player.step(1)),
            Row("before", TIME, "P&revious event", "Shift+N", lambda: player.jump(back=True)),
            Row("next", TIME, "&Next event", "N", player.jump),
            Row("slower", TIME, "&Slower", "[", lambda: player.change_speed(-1)),
            Row("faster", TIME, "F&aster", "]", lambda: player.change_speed(1)),
            Row("slow", TIME, "Nodes in slow &motion", "S", lambda: self._run_nodes_at(SLOW)),
            Row("still", TIME, "Stop the nodes' &time", "Shift+S", lambda: self._run_nodes_at(0)),
            Row("first", TIME, "To the be&ginning", "Home", lambda: player.go(0)),
            Row("live", TIME, "To the &end", "End", player.go_live),
            Row("clock", TIME, "Set the time of &day from this computer", "", self._set_time),
            Row("power", NODE, "Switch off", "K", lambda: faults.offered("power")),
            Row("split", NODE, "Split off", "P", lambda: faults.offered("split")),
            Row("stall", NODE, "Pause for 2 s", "U", lambda: faults.offered("stall")),
            Row("lead", NODE, "Make it leader", "L", lambda: faults.offered("lead")),
            Row("fault", NODE, "Other faults…", "O", faults.ask),
            Row("press", "", "Press the selected node's button", "T", self._press),
            Row("menu", "", "Open the selected node's menu", "Menu; Shift+F10", self._menu),
            Row("heal", "", "End all faults", "B", faults.heal),
            Row("write", VIEW, "&Change the store", "W", self._to_form),
            Row("invariants", HELP, "Safety &invariants", "F3", self._explain),
            Row("help", HELP, "&Keys", "F1; ?", self._help),
        )

    def _make_actions(self) -> None:
        """Create the actions and menus. Single-letter shortcuts do not apply in text fields."""
        self.actions_by_name, self.menus = {}, {title: Menu(title, self) for title in MENUS}
        for row in self.rows:
            action = self.actions_by_name[row.name] = QAction(row.text, self)
            action.setShortcuts(QKeySequence.listFromString(row.keys))
            if row.is_switch:
                action.setCheckable(True)
                action.toggled.connect(row.act)
            else:
                action.triggered.connect(lambda _, act=row.act: act())
            self.addAction(action)
            if row.menu:
                self.menus[row.menu].addAction(action)
        self.menus[NODE].insertMenu(self.actions_by_name["fault"], self.faults.links)
        self.menus[NODE].addAction(self.faults.hint)
        for node in range(1, 10):
            action = QAction(self)
            action.setShortcut(QKeySequence(str(node)))
            action.triggered.connect(lambda _, node=node: self.select(node))
            self.addAction(action)
        if self.link is None:
            names = "slow", "still", "clock", "press", "menu", "heal", "write"
            others = [self.actions_by_name[name] for name in names]
            for action in (*self.menus[NODE].actions(), *others):
                action.setEnabled(False)
        self.lessons = QMenu("Lessons", self)
        for number, (name, title) in enumerate(LESSONS.items() if self._run_scenario else (), 1):
            action = not_null(self.lessons.addAction(f"&{number}  {title}"))
            action.triggered.connect(lambda _, name=name: self._teach(name))

    def _lay_out(self) -> None:
        self.setCentralWidget(self.topology)
        self.store.setSizePolicy(QSizePolicy.Policy.Expanding, QSizePolicy.Policy.Maximum)
        panels = {name: getattr(self, name) for name, _, _ in PANELS}
        panels["store"] = column(self.store, self.offer, self.form)
        self.docks = Docks(self, panels, self.preferences, self._shows)
        self.menus[VIEW].addSeparator()
        self.menus[VIEW].addActions(self.docks.actions.values())
        menus = [self.lessons, *([self.demo.menu] if self.demo else [])]
        self.header = Header(menus, self.actions_by_name["details"])
        self._bar = details_bar(self.menus.values(), [self.invariants.summary, *self.docks.buttons])
        banners = self.demo, self.lesson, self.invariants, self.error_banner, self.faults
        self.setMenuWidget(column(self.header, self._bar, *banners))

    def _connect(self) -> None:
        self.menus[NODE].aboutToShow.connect(
            lambda: self.faults.update_labels(self.actions_by_name)
        )
        self.menus[NODE].aboutToHide.connect(
            lambda: self.faults.enable_shortcuts(self.actions_by_name)
        )
        self.topology.picked.connect(self.select)
        self.topology.switched.connect(self.faults.switch)
        self.topology.menu_wanted.connect(self._menu)
        self.topology.mark_picked.connect(self._to_frame)
        if self._simulated is not None:
            self.topology.touched.connect(self._simulated.set_input)
        self.nodes.chosen.connect(lambda _, column: self.select(self.model.node_ids()[column]))
        self.store.chosen.connect(self._to_cell)
        self.logs.chosen.connect(self._to_entry)
        self.events.chosen.connect(self._to_event)
        for chart in (self.timeline.lanes, self.plot.curve):
            chart.moved.connect(self._hold_at)

    def _use_whole_screen(self, on: bool) -> None:
        self.showFullScreen() if on else self.showNormal()

    def _animate(self, on: bool) -> None:
        self.preferences.put("motion", on)
        self.topology.moving.motion = on

    def _show_details(self, on: bool) -> None:
        """Show or hide what only an expert needs. Hiding it also restores the first panels."""
        if self.lesson is None:
            self.preferences.put("details", on)
        self._has_details = on
        self._bar.setVisible(on)
        self.events.show_details(on)
        self.topology.moving.beats = on or self.lesson is not None
        if not on and self.isVisible():
            self._is_form_wanted = self.demo is None
            self.docks.reset()
        self.topology.setFocus()  # so that single-key shortcuts work until a field is clicked

    # Periodic work.

    def _frame(self) -> None:
        now_ms = self.now_ms()
        if self.link is not None:
            self._take(self.link, now_ms)
        elif not self._is_read:
            self._is_read = self.history.read(READ_S)
        self.player.advance(now_ms)
        state = self.link.client.subscription.state if self.link and self.player.live else None
        is_fast = self.player.live and (state is None or state.speed >= 1)
        self.topology.are_marks_clickable = not is_fast
        self.topology.show_moment(self.player.model, self.player.at_ms, state and state.nodes)
        if clock_ms() >= self._text_due_ms:  # host time, as simulated time may be stopped
            self._text_due_ms = clock_ms() + TEXT_MS
            self._show_texts(now_ms)

    def _take(self, link: Link, now_ms: int) -> None:
        """Process what the link has received, and run the periodic tasks."""
        self._live.follow(link, now_ms)
        self._live.output.follow(link)
        for command in link.client.finished():
            # A committed write has its event already, from the leader's log.
            is_logged = command.state == DONE and not command.is_admin_request
            if is_news(command) and not is_logged:
                self._live.note(now_ms, command.node, f"{command.words}: {command.text}")
        if self._drop is not None:
            self._drop.tick(now_ms)
        if self.history.model.alarms and not self._is_alarm_kept:
            self._is_alarm_kept = True  # the history only covers ten minutes
            self._show_text(save_alarm(self.recordings, self.history))
        if self._status is not None:
            self._status.tick(self.history.model, now_ms)
        self.faults.tick(now_ms)

    def _show_texts(self, now_ms: int) -> None:
        model, player = self.model, self.player
        ago_s = (self.history.last_ms - player.at_ms) / 1000
        is_past = player.follows and not player.live
        self.topology.past = f"{ago_s:.1f} s ago. Press End to return to now" if is_past else None
        self.actions_by_name["pause"].setText("&Pause" if player.playing else "&Play")
        state = self._simulated.state if self._simulated else None
        via = self.link.via() if self.link else ""
        self.header.refresh(self.topology.scene, state.speed if state else 1, via)
        if self.offer is not None:
            self.offer.refresh(model, player.live)
        if self._status is not None and now_ms - self._opened_ms > OPENING_MS:
            problems = self._status.diagnosis(), self._live.warning.capitalize()
            self.error_banner.show_text("<br>".join(escape(text) for text in problems if text))
        if self.form is not None:
            has_no_app = self.demo is not None and self.demo.example == NO_APP
            self.form.setVisible(self._is_form_wanted or has_no_app)
            self.form.setEnabled(player.live)
            self.form.refresh()
        for banner in filter(None, (self.invariants, self.demo, self.lesson)):
            banner.refresh()
        heads = node_heads(model, is_narrow=True)
        if is_seen(self.store):
            self.store.show_lines(heads, store_table(model, player.at_ms))
        if is_seen(self.nodes):
            self.nodes.show_lines(heads, of_nodes(model))
        if is_seen(self.logs):
            self.logs.refresh(model)
        if is_seen(self.events):
            self.events.refresh(model)
        if is_seen(self.frames):
            self.frames.refresh(player.number)
        for panel in filter(is_seen, (self.timeline, self.plot)):
            panel.refresh()
        if self.output is not None:
            self.output.refresh()
            # Real boards print at every boot, which is no reason to open the panel.
            self.docks.offer("output", self._live.output.has_printed and self.demo is not None)
        self.docks.offer("timeline", is_past or not (player.follows or self.lesson))
        self.docks.fit()

    # User actions.

    def select(self, node: int | None) -> None:
        """Select `node` as the target of the Node menu."""
        if node is not None and node in self.model.nodes:
            self.topology.select(node)

    def _menu(self, where: QPoint | None = None) -> None:
        """Open the Node menu as a context menu."""
        if not self.player.live:
            self.show_error(IN_THE_PAST if self.link else "A recording cannot be changed.")
        else:
            middle = self.topology.mapToGlobal(self.topology.rect().center())
            self.menus[NODE].popup(where or middle)

    def _run_nodes_at(self, speed: float) -> None:
        """Toggle the speed of simulated time between `speed` and normal."""
        state = self.link and self.link.client.subscription.state
        if state is None or self._simulated is None:
            self.show_error("Only simulated nodes can be slowed down or stopped.")
        else:
            self._simulated.run_at(1 if state.speed == speed else speed)

    def _set_time(self) -> None:
        """Give the cluster this host's time of day. The result appears among the events."""
        assert self.link is not None  # else the action is disabled
        try:
            self.link.client.set_time(time.time(), self.now_ms())
        except ValueError as error:
            self.show_error(str(error))
        self.link.flush()

    def _press(self) -> None:
        """Press the first button of the selected node, or else of the leader."""
        node = self.faults.node
        seen = None if node is None else self.topology.scene.nodes.get(node)
        pin = first_button(seen.parts) if seen else None
        if pin is None:
            self.show_error("This node has no button: select another node.")
            return
        self.topology.touched.emit(node, pin, 1)
        self.topology.touched.emit(node, pin, 0)

    def _hold_at(self, at_ms: float) -> None:
        self.player.go(at_ms)
        self.player.playing = False

    def _open(self) -> None:
        """Let the user choose a recording, and show it in another window."""
        try:
            if path := ask_to_open(self):
                self._show_other(os.path.basename(path), replay=Replay(Recording(path)))
        except RecordingError as error:
            self.show_error(str(error))

    def _save(self) -> None:
        try:
            ask_to_save(self, self.history)
        except RecordingError as error:
            self.show_error(str(error))

    def _show_text(self, text: str) -> None:
        """Add a note to the events."""
        self._live.note(self.now_ms(), None, text)

    def show_error(self, text: str) -> None:
        """Show an error message."""
        self._show_message("raftnow", theme.plain(text))

    def _show_message(self, title: str, text: str) -> None:
        """Show a non-modal message, so that the viewer keeps updating."""
        box = QMessageBox(self)
        box.setAttribute(Qt.WidgetAttribute.WA_DeleteOnClose)
        box.setWindowTitle(title)
        box.setText(text)
        box.setModal(False)
        box.show()

    def _explain(self) -> None:
        self._show_message("Safety invariants", self.invariants.table())

    def _help(self) -> None:
        self._show_message("Keys", help_text(self.rows, self.docks.docks))

    def _teach(self, name: str) -> None:
        """Show the lesson in another window."""
        assert self._run_scenario is not None
        self._show_other(name, replay=self._run_scenario(name), lesson=name)

    def _show_other(self, title: str, **options: Any) -> None:
        """Open another window. `options` are those of Window."""
        options |= {"preferences": self.preferences, "run_scenario": self._run_scenario}
        window = Window(None, title, **options)
        window.show()
        self.others.append(window)

    # Navigation between panels.

    def _to_form(self) -> None:
        if not self.player.live:
            self.show_error(IN_THE_PAST)
        elif self.form is not None:
            self._is_form_wanted = True
            self._show_texts(self.now_ms())  # keys may arrive before the next refresh
            self.docks.show("store")
            (self.form.value if self.form.key.text() else self.form.key).setFocus()

    def _leave_form(self) -> None:
        self._is_form_wanted = self.demo is None
        self.topology.setFocus()  # so that single-key shortcuts work again

    def _to_cell(self, row: int, column: int) -> None:
        node = self.model.node_ids()[column]
        self.select(node)
        keys = self.model.keys()
        if row >= 0 and self.form is not None and self.player.live:
            self._to_form()
        if 0 <= row < len(keys):
            self.plot.choose(keys[row])
            if self.form is not None and self.player.live:
                seen = self.model.nodes[node]
                can_answer = not seen.silent and not self.topology.is_gone(seen)
                self.form.fill(keys[row], node if can_answer else None)

    def _to_entry(self, row: int, column: int) -> None:
        if row >= 0 and self._has_details:
            self._show_frames(f"entry:{not_null(self.logs.horizontalHeaderItem(column)).text()}")

    def _to_frame(self, mark: Mark) -> None:
        self._show_frames(f"src:{mark.author or mark.src} seq:{mark.seq} term:{mark.term}")

    def _show_frames(self, which: str) -> None:
        self.docks.show("frames")
        self.frames.show_only(which, self.player.number)

    def _to_event(self, event: Event) -> None:
        self._hold_at(event.at_ms)
        self.select(event.node)

    # Qt event handlers.

    def event(self, event: QEvent) -> bool:
        """Let a focused button or table handle Space and arrow keys before the shortcuts do."""
        if isinstance(event, QKeyEvent) and event.type() == QEvent.Type.ShortcutOverride:
            focus = self.focusWidget()
            if any(isinstance(focus, kind) and event.key() in own for kind, own in OWN_KEYS):
                event.accept()
                return True
        return super().event(event)

    def dragEnterEvent(self, event: QDragEnterEvent) -> None:
        if not_null(event.mimeData()).hasUrls():
            event.acceptProposedAction()

    def dropEvent(self, event: QDropEvent) -> None:
        """Send the dropped app to all nodes."""
        assert self._drop is not None  # else the window accepts no drops
        urls = not_null(event.mimeData()).urls()
        try:
            if len(urls) > 1:
                raise ValueError("Drop one file, or one folder that has all the files of your app.")
            self._drop.take(urls[0].toLocalFile(), self.history.model)
        except ValueError as error:
            self.show_error(str(error))

    def closeEvent(self, event: QCloseEvent) -> None:
        self._timer.stop()
        for other in self.others if self.link is not None else ():
            other.close()
        self.docks.save()  # last, so that the layout of this window is kept
        super().closeEvent(event)
