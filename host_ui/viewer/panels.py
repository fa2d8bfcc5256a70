"""The dockable panels of a window, and what each of them shows."""

from collections.abc import Collection

from PyQt6.QtGui import QAction
from PyQt6.QtWidgets import (
    QSizePolicy,
    QWidget,
)

from raftnow.host_ui.model.player import Player
from raftnow.host_ui.model.store_table import node_heads, store_table
from raftnow.host_ui.viewer.docks import column, is_on_screen
from raftnow.host_ui.viewer.empty_store import EmptyStoreOffer
from raftnow.host_ui.viewer.events import Events, Frames
from raftnow.host_ui.viewer.feed import Feed
from raftnow.host_ui.viewer.form import Form
from raftnow.host_ui.viewer.keys import PANELS
from raftnow.host_ui.viewer.output import Output
from raftnow.host_ui.viewer.plot import PlotPanel
from raftnow.host_ui.viewer.tables import LogTable, Table, nodes_table
from raftnow.host_ui.viewer.timeline import Timeline


class Panels:
    """Creates the panels, and keeps those that are on screen up to date.

    Args:
        player: Provides the model at the displayed time.
        feed: The live cluster, or None for a replay, which has no `offer`, `form` and `output`.
        actions: The window's actions by name, for the buttons of the timeline.
        shows: `Lesson.shows` in a lesson, otherwise empty.
    """

    def __init__(
        self, player: Player, feed: Feed | None, actions: dict[str, QAction], shows: Collection[str]
    ) -> None:
        history = player.history
        self._player = player
        self.store = Table("stores of the nodes")
        self.store.setSizePolicy(QSizePolicy.Policy.Expanding, QSizePolicy.Policy.Maximum)
        self.nodes = Table("what is known of the nodes")
        self.logs = LogTable(shows)
        self.events = Events(history.model, history.wall_ms)
        self.frames = Frames(history)
        self.plot = PlotPanel(player)
        self.timeline = Timeline(player, actions)
        self.offer = EmptyStoreOffer(feed.link) if feed else None
        self.form = Form(feed.link, history.model) if feed else None
        self.output = Output(feed.history.output) if feed else None
        self._store_with_form = column(self.store, self.offer, self.form)
        for panel in (self.store, self.logs, self.events.view):
            # The style sheet gives a larger font to widgets with this property.
            panel.setProperty("large", True)

    def by_name(self) -> dict[str, QWidget | None]:
        """Return the widget for each name in PANELS."""
        widgets = {name: getattr(self, name) for name, _, _ in PANELS}
        return widgets | {"store": self._store_with_form}

    def refresh(self) -> None:
        """Update the panels for the displayed time."""
        player = self._player
        model = player.model
        if self.offer is not None:
            self.offer.refresh(model, player.live)

        heads = node_heads(model, is_narrow=True)
        if is_on_screen(self.store):
            self.store.show_lines(heads, store_table(model, player.at_ms))
        if is_on_screen(self.nodes):
            self.nodes.show_lines(heads, nodes_table(model))
        if is_on_screen(self.logs):
            self.logs.refresh(model)
        if is_on_screen(self.events):
            self.events.refresh(model)
        if is_on_screen(self.frames):
            self.frames.refresh(player.number)
        for panel in filter(is_on_screen, (self.timeline, self.plot)):
            panel.refresh()
        if self.output is not None:
            self.output.refresh()
