"""Where a click in one panel leads in the others."""

from collections.abc import Callable

from raftnow.client.observer.state.events import Event
from raftnow.host_ui.presentation.cards import GONE, UNKNOWN, SceneNode
from raftnow.host_ui.presentation.player import Player
from raftnow.host_ui.viewer.controls.value_editor import ValueEditor
from raftnow.host_ui.viewer.panels.empty_store import ADD
from raftnow.host_ui.viewer.panels.panels import Panels
from raftnow.host_ui.viewer.topology_view.topology import TopologyView
from raftnow.host_ui.viewer.widgets.actions import Actions
from raftnow.host_ui.viewer.widgets.shortcuts import VIEW, ActionSpec


class Navigation:
    """Connects the topology view and the panels, and fills the form.

    Args:
        player: Plays the cluster's timeline.
        topology: The view in which a node is selected.
        panels: The panels.
        actions: The page's actions, with "details". The keys that navigate are added to them.
        on_edit_in_past: Tells the user that the past cannot be changed.
    """

    def __init__(
        self,
        player: Player,
        topology: TopologyView,
        panels: Panels,
        actions: Actions,
        on_edit_in_past: Callable[[], None],
    ) -> None:
        self._player = player
        self._topology = topology
        self._panels = panels
        self._details = actions.by_name["details"]
        self._on_edit_in_past = on_edit_in_past

        write = ActionSpec("write", VIEW, "&Change the store", "W", self._open_form)
        actions.add([write], is_enabled=panels.form is not None)
        if panels.offer is not None:
            actions.add([ActionSpec("integers", VIEW, ADD, "", panels.offer.add)])
        actions.add_digits(self.select)

        topology.picked.connect(self.select)
        for table in panels.nodes, panels.boards:
            table.chosen.connect(lambda _, column: self.select(self._card_of(column).node_id))
        panels.store.chosen.connect(self._on_store_click)
        panels.logs.chosen.connect(self._on_log_click)
        panels.events.chosen.connect(self._on_event_click)
        panels.timeline.lanes.moved.connect(player.hold_at)
        panels.plot.curve.moved.connect(player.hold_at)
        if panels.form is not None:
            panels.form.escaped.connect(self.leave_form)
            self.editor = ValueEditor(topology, panels.form.set_value)
            topology.value_picked.connect(self.editor.open)

    def select(self, node: int | None) -> None:
        """Select `node` as the target of the Node menu."""
        if node is not None and node in self._player.model.nodes:
            self._topology.select(node)

    def refresh_form(self) -> None:
        """Update the form, which cannot write in the past."""
        form = self._panels.form
        if form is not None:
            form.setEnabled(self._player.live)
            form.refresh()
            self.editor.refresh()

    def leave_form(self) -> None:
        """Take the focus from the form, so that single-key shortcuts work again."""
        self._topology.setFocus()

    def _open_form(self) -> None:
        """Give the form the focus."""
        form = self._panels.form
        if not self._player.live:
            self._on_edit_in_past()
        elif form is not None:
            field = form.value if form.key.text() else form.key
            field.setFocus()

    def _card_of(self, column: int) -> SceneNode:
        """Return the node of a table's column as it is drawn. The playhead may have moved since."""
        return list(self._topology.scene.nodes.values())[column]

    def _on_store_click(self, row: int, column: int) -> None:
        """Handle a click in the Store panel: select the node, plot the key, and fill the form.

        `row` is negative for a click on the column's header.
        """
        node = self._card_of(column)
        self.select(node.node_id)

        # The form cannot be used while the past is displayed.
        form = self._panels.form if self._player.live else None
        if row >= 0 and form is not None:
            self._open_form()

        keys = self._player.model.keys()
        is_key_row = 0 <= row < len(keys)  # The rows after the keys show locks.
        if is_key_row:
            self._panels.plot.choose(keys[row])
            if form is not None:
                can_answer = node.style not in (GONE, UNKNOWN)
                form.fill(keys[row], node.node_id if can_answer else None)

    def _on_log_click(self, index: int) -> None:
        """Handle a click in the Log panel: if Details is on, list the frames with that entry."""
        if self._details.isChecked():
            self._panels.show("frames")
            self._panels.frames.show_only(f"entry:{index}")

    def _on_event_click(self, event: Event) -> None:
        self._player.hold_at(event.at_ms)
        self.select(event.node)
        self._topology.setFocus()  # The list would take the arrow keys.
