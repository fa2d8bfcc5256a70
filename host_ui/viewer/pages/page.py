"""What every page has, how that is arranged, and how it shows one moment.

Player        selects the one moment that everything shows
TopologyView  paints the nodes and the marks between them
Panels        shows the model in tables, lists and charts
Navigation    leads from a click in one panel to the others
Actions       holds the menus and shortcuts of all these
"""

from collections.abc import Callable, Collection
from typing import Protocol

from PyQt6.QtCore import QPoint, Qt
from PyQt6.QtWidgets import QGridLayout, QLineEdit, QMenu, QSizePolicy, QSplitter, QWidget

from raftnow.client.connection.link import clock_ms
from raftnow.client.observer.timeline.recording import RecordingError
from raftnow.host_ui.presentation.lessons import FREE_PLAY, LESSONS, Lesson, Named
from raftnow.host_ui.presentation.player import Player
from raftnow.host_ui.presentation.scene import Scene, scene_of
from raftnow.host_ui.presentation.traffic import Flight
from raftnow.host_ui.viewer.controls.cluster_controls import ClusterControls
from raftnow.host_ui.viewer.controls.faults import FaultBanner
from raftnow.host_ui.viewer.controls.frame_popup import FramePopup
from raftnow.host_ui.viewer.controls.header import BACK, FREE_PLAY_BUTTON, Header
from raftnow.host_ui.viewer.controls.invariants import InvariantBanner
from raftnow.host_ui.viewer.controls.navigation import Navigation
from raftnow.host_ui.viewer.controls.time_bar import TimeBar
from raftnow.host_ui.viewer.panels.panels import Panels
from raftnow.host_ui.viewer.source.feed import Feed
from raftnow.host_ui.viewer.source.recordings import ask_to_save
from raftnow.host_ui.viewer.topology_view.topology import TopologyView
from raftnow.host_ui.viewer.widgets.actions import Actions
from raftnow.host_ui.viewer.widgets.appearance import Appearance
from raftnow.host_ui.viewer.widgets.banner import Banner
from raftnow.host_ui.viewer.widgets.messages import Messages
from raftnow.host_ui.viewer.widgets.preferences import Preferences
from raftnow.host_ui.viewer.widgets.qt import not_null
from raftnow.host_ui.viewer.widgets.sections import Scroller, column
from raftnow.host_ui.viewer.widgets.shortcuts import FILE, HELP, TIME, VIEW, ActionSpec, help_text

TEXT_MS = 100  # While nothing happens, the panels are updated at this interval.
READ_S = 0.008  # time budget for loading a recording in each repaint
# How the nodes and the column beside them share the width.
SHARES = 60, 40
WIDE_LOG_SHARES = 55, 45
DRAWER_SHARES = 5600, 4400  # of the height, above the tabs of Details and from them on

type Buttons = dict[str, Callable[[], None]]


class Host(Protocol):
    """What a page needs of its window."""

    appearance: Appearance
    messages: Messages
    preferences: Preferences

    @property
    def has_lessons(self) -> bool: ...
    @property
    def has_cluster(self) -> bool: ...
    def show_live(self) -> None: ...
    def open_lesson(self, name: str, at_end: bool = False) -> None: ...
    def open_file(self) -> None: ...
    def take_over(self, lesson: Lesson) -> None: ...
    def return_to(self, lesson: Lesson) -> None: ...
    def set_full_screen(self, on: bool) -> None: ...
    def close(self) -> bool: ...


class Page(QWidget):
    """Shows what `player` plays. Each kind of page adds its own parts, and then calls `_lay_out`.

    Args:
        host: The window.
        title: The window's title while it has this page.
        player: Plays the page's timeline.
        topology: The view of the nodes.
        feed: The cluster, if the page shows it live.
        shows: The topics of a lesson or of free play.
        is_lesson: Whether the panels hide all but those topics.
    """

    def __init__(
        self,
        host: Host,
        title: str,
        player: Player,
        topology: TopologyView,
        *,
        feed: Feed | None = None,
        shows: Collection[str] = (),
        is_lesson: bool = False,
    ) -> None:
        super().__init__()
        self.title = title
        self.player = player
        self.topology = topology
        self.shows = shows
        self._host = host
        self._is_loaded = False
        self._news: tuple[object, ...] = ()
        self._text_due_ms = 0
        self._example_ms = 0
        self._shown_with_texts: tuple[object, ...] = ()

        show_error = host.messages.show_error
        reject_edit = self._reject_edit_in_past
        topology.flight_picked.connect(self._show_frame)
        self.faults = FaultBanner(feed, player, topology, show_error, reject_edit)
        self.invariants = InvariantBanner(player, self._show_invariants)
        self.error_banner = Banner("error")
        self.commands = Actions(self)  # Qt already uses the name `actions`.
        self.commands.add(self._rows())
        self.panels = Panels(player, feed, shows, is_lesson)
        self.navigation = Navigation(player, topology, self.panels, self.commands, reject_edit)

    # Construction.

    def _rows(self) -> list[ActionSpec]:
        """Return the actions that every page has."""
        host = self._host
        appearance = host.appearance
        player = self.player
        return [
            ActionSpec("open", FILE, "&Open recording or scenario…", "Ctrl+O", host.open_file),
            self._save_row(),
            ActionSpec("quit", FILE, "&Quit", "Ctrl+Q", host.close),
            ActionSpec("theme", VIEW, "&Light or dark", "Ctrl+T", appearance.toggle_theme),
            ActionSpec("bigger", VIEW, "&Bigger", "Ctrl++; Ctrl+=", appearance.enlarge_font),
            ActionSpec("smaller", VIEW, "&Smaller", "Ctrl+-", appearance.shrink_font),
            ActionSpec("whole", VIEW, "&Full screen", "F11", host.set_full_screen, is_switch=True),
            ActionSpec("details", VIEW, "&Details", "D", self._show_details, is_switch=True),
            ActionSpec("pause", TIME, "&Pause or play", "Space", player.toggle),
            ActionSpec("back", TIME, "One step &back", "Left", lambda: player.nudge(-1)),
            ActionSpec("step", TIME, "One step &forward", "Right", lambda: player.nudge(1)),
            ActionSpec("live", TIME, "To the &end", "End", player.go_live),
            ActionSpec("real time", TIME, "&Real time", "", self._set_real_time, is_switch=True),
            ActionSpec("invariants", HELP, "Safety &invariants", "F3", self._show_invariants),
            ActionSpec("help", HELP, "&Keys", "F1", self._show_keys),
        ]

    def _save_row(self) -> ActionSpec:
        """Return the action that saves. This is called before a subclass has its own parts."""
        return ActionSpec("save", FILE, "&Save recording…", "Ctrl+S", self._save)

    def _add_node_menu(self, feed: Feed | None) -> None:
        """Add the actions on the nodes. Without a `feed`, they are disabled."""
        self._controls = ClusterControls(
            feed,
            self.player,
            self.topology,
            self.faults,
            self.commands,
            self._host.messages.show_error,
            self._reject_edit_in_past,
        )

    def _buttons(self) -> Buttons:
        """Return the header's buttons, which lead to other pages."""
        host = self._host
        buttons: Buttons = {BACK: host.show_live} if host.has_cluster else {}
        if host.has_lessons:
            buttons[FREE_PLAY_BUTTON] = lambda: host.open_lesson(FREE_PLAY)
        return buttons

    def _lessons_menu(self) -> QMenu:
        menu = QMenu("Lessons", self)
        lessons = LESSONS if self._host.has_lessons else {}
        for number, (name, title) in enumerate(lessons.items(), 1):
            mnemonic = "&" if number < 10 else ""
            action = not_null(menu.addAction(f"{mnemonic}{number}  {title}"))
            action.triggered.connect(lambda _, name=name: self._host.open_lesson(name))
        return menu

    def _lay_out(
        self,
        *,
        menu: QMenu | None = None,
        caption: QWidget | None = None,
        alarm: QWidget | None = None,
        hint: QWidget | None = None,
        shares: tuple[int, int] = SHARES,
    ) -> None:
        """Arrange the parts. All messages go into the right column, so they never move a node.

        Args:
            menu: One more menu for the header.
            caption: Goes below the nodes and the panels.
            alarm: Goes above the panels.
            hint: Goes below the other banners.
            shares: How the nodes and the right column share the width.
        """
        self.lessons = self._lessons_menu()
        menus = [self.lessons] if menu is None else [self.lessons, menu]
        self.header = Header(self._buttons(), menus, self.commands.by_name["details"])
        self.time_bar = TimeBar(self.player, self.commands.by_name)
        self._menu_bar = self.commands.menu_bar(self.invariants.summary)
        for banner in filter(None, (self.invariants, self.error_banner, self.faults, hint)):
            not_null(self.panels.banners.layout()).addWidget(banner)
        self.side = Scroller(column(alarm, self.panels.side))
        self.side.setObjectName("side")
        # A scenario's nodes need their whole height, and its log needs little.
        split = QSplitter(Qt.Orientation.Vertical)
        split.addWidget(self.side if self.shows else self.topology)
        split.addWidget(self.panels.drawer)
        split.setSizes(DRAWER_SHARES)
        self._halves = (self.topology, split) if self.shows else (split, self.side)

        grid = self._grid = QGridLayout(self)
        grid.setContentsMargins(0, 0, 0, 0)
        grid.setSpacing(0)
        grid.addWidget(self._menu_bar, 0, 0, 1, 2)
        grid.addWidget(self.header, 1, 0, 1, 2)
        if caption is not None:
            grid.addWidget(caption, 3, 0, 1, 2)
            self.topology.setMinimumHeight(0)  # In a small window, it would cover the caption.
        grid.addWidget(self.time_bar, 4, 0, 1, 2)
        grid.setRowStretch(2, 1)
        self._shares = WIDE_LOG_SHARES if "members" in self.shows else shares
        for position, widget in enumerate(self._halves):
            widget.setSizePolicy(QSizePolicy.Policy.Ignored, QSizePolicy.Policy.Ignored)
            grid.addWidget(widget, 2, position)
            grid.setColumnStretch(position, self._shares[position])
        for field in self.findChildren(QLineEdit):
            # A text field would take a dropped app from the window, and paste its path.
            field.setAcceptDrops(False)

    # Opening and closing.

    def apply_preferences(self) -> None:
        """Set the switches of the menus. Call this once the page is in its window."""
        # A scenario starts without Details, whatever the user has saved.
        has_details = not self.shows and self._host.preferences.get("details", False)
        self._show_details(has_details)
        self.commands.by_name["details"].setChecked(has_details)
        self.commands.by_name["real time"].setChecked(not self.player.is_paced)

    def may_close(self) -> bool:
        """Return False if the page has unsaved changes, and the user chooses to keep them."""
        return True

    def abandon(self) -> None:
        """Let the page close without asking about its unsaved changes."""

    # Periodic work.

    def advance(self) -> None:
        """Load more of the timeline, and move the playhead."""
        if not self._is_loaded:
            try:
                self._is_loaded = self.player.timeline.read(READ_S)
            except RecordingError as error:  # What came before the damage stays.
                self._is_loaded = True
                self._host.messages.show_error(str(error))
        self.player.advance(clock_ms())
        if self.panels.frames.is_searching:
            self.panels.frames.search()

    def has_news(self) -> bool:
        """Return True for what must be drawn at once, because it moves or may be brief."""
        player = self.player
        model = player.model
        seen = self._news
        self._news = model.event_count, [node.hardware for node in model.nodes.values()]
        is_moving = player.playing and (player.is_slowed or self.panels.is_moving)
        is_busy = not self._is_loaded or self.panels.frames.is_searching
        return self._news != seen or is_moving or is_busy

    def draw(self) -> bool:
        """Show the player's moment everywhere. Return True if the picture has changed."""
        player = self.player
        model = player.model
        scene = scene_of(player.moment(), self._has_details, self.shows)

        if model.example_ms != self._example_ms:
            self._example_ms = model.example_ms
            self.topology.reset_card_size()
        self.topology.highlighted = self._named.nodes
        self.topology.is_live = self._can_change_nodes
        self.topology.boost = self._host.appearance.percent / 100
        self.topology.is_paused = not player.playing
        has_changed = self.topology.show_scene(scene)
        self._show_surroundings(scene)

        # The panels must change in the same frame as the nodes do.
        shown = self._sources_of_texts(scene)
        if shown != self._shown_with_texts or clock_ms() >= self._text_due_ms:
            self._shown_with_texts = shown
            self._text_due_ms = clock_ms() + TEXT_MS
            self._show_texts(scene)
        return has_changed

    @property
    def _has_details(self) -> bool:
        return self.commands.by_name["details"].isChecked()

    @property
    def _named(self) -> Named:
        """The nodes and entries to highlight."""
        return Named()

    @property
    def _can_change_nodes(self) -> bool:
        return self.player.live

    def _show_surroundings(self, scene: Scene) -> None:
        """Update what lies around the nodes, and must change with each frame."""
        self.header.label.show_scene(scene)

    def _sources_of_texts(self, scene: Scene) -> tuple[object, ...]:
        """Return the state after whose change `_show_texts` is due at once."""
        player = self.player
        model = player.model
        indexes = [
            (node.log, node.commit_index, node.store, node.leader, node.match_indexes)
            for node in model.nodes.values()
        ]
        of_player = model.event_count, player.speed_text, player.playing
        return indexes, of_player, scene.headline, scene.options, scene.figure, scene.struck

    def _show_texts(self, scene: Scene) -> None:
        """Update the banners, the panels and the time bar."""
        self.invariants.refresh()
        self.faults.refresh()
        self.navigation.refresh_form()
        self.panels.refresh(scene, self._named)
        self.time_bar.refresh()

    # User actions.

    def _set_real_time(self, on: bool) -> None:
        self._host.preferences.put("real time", on)
        self.player.set_paced(not on)

    def _show_details(self, on: bool) -> None:
        """Show or hide what only an expert needs."""
        if not self.shows:
            self._host.preferences.put("details", on)
        self._menu_bar.setVisible(on)
        self.panels.show_details(on)
        self.navigation.leave_form()

    def _show_frame(self, flight: Flight, at: QPoint) -> None:
        FramePopup(self.topology, self.player, flight, None).popup(at)

    def _save(self) -> None:
        try:
            ask_to_save(self, self.player.timeline)
        except RecordingError as error:
            self._host.messages.show_error(str(error))

    def _show_invariants(self) -> None:
        self._host.messages.show("Safety invariants", self.invariants.table())

    def _show_keys(self) -> None:
        self._host.messages.show("Keys", help_text(self.commands.rows))

    def _reject_edit_in_past(self) -> None:
        host = self._host
        text = "The past cannot be changed: press End to return to now, and try again."
        if host.has_lessons:
            offers = {FREE_PLAY_BUTTON: lambda: host.open_lesson(FREE_PLAY)}
            host.messages.show_error(f"{text} In free play, you can change the past.", offers)
        else:
            host.messages.show_error(text)


def is_paced(preferences: Preferences) -> bool:
    """Return False if the user has chosen real time, in which no marks travel."""
    return not preferences.get("real time", False)
