"""What the user can do to the nodes: the Node menu, their buttons, and partitions."""

import time
from collections.abc import Callable

from PyQt6.QtCore import QPoint

from raftnow.client.protocol.simulated import first_button
from raftnow.host_ui.presentation.player import Player
from raftnow.host_ui.viewer.controls.faults import FaultBanner
from raftnow.host_ui.viewer.source.feed import Feed
from raftnow.host_ui.viewer.topology_view.topology import TopologyView
from raftnow.host_ui.viewer.widgets.actions import Actions
from raftnow.host_ui.viewer.widgets.qt import not_null
from raftnow.host_ui.viewer.widgets.shortcuts import NODE, TIME, ActionSpec

_IS_A_RECORDING = "A recording cannot be changed."


class ClusterControls:
    """Adds the actions that affect the nodes to `actions`, and carries them out.

    Args:
        feed: The live cluster, or None for a replay, in which these actions are disabled.
        player: Tells whether the present is displayed.
        topology: The view with the nodes' switches and buttons.
        faults: Injects faults.
        actions: The page's actions.
        show_error: Displays an error message.
        on_edit_in_past: Tells the user that the past cannot be changed.
    """

    def __init__(
        self,
        feed: Feed | None,
        player: Player,
        topology: TopologyView,
        faults: FaultBanner,
        actions: Actions,
        show_error: Callable[[str], None],
        on_edit_in_past: Callable[[], None],
    ) -> None:
        self._feed = feed
        self._player = player
        self._topology = topology
        self._faults = faults
        self._show_error = show_error
        self._on_edit_in_past = on_edit_in_past
        self._pressed: tuple[int, int] | None = None  # node and pin

        # Build the Node menu. A replay has no feed, so its actions are disabled.
        actions.add(self._rows(), is_enabled=feed is not None)
        self._menu = actions.menus[NODE]
        self._menu.insertAction(actions.by_name["power"], faults.heading)
        self._menu.insertSeparator(actions.by_name["power"])
        links = not_null(self._menu.insertMenu(actions.by_name["fault"], faults.links))
        links.setEnabled(feed is not None)
        self._menu.aboutToShow.connect(lambda: faults.update_labels(actions.by_name))

        # Handle the user's clicks in the topology view.
        topology.switched.connect(faults.switch)
        topology.menu_wanted.connect(self._open_menu)
        topology.divided.connect(faults.partition)
        topology.wall_clicked.connect(faults.heal)
        topology.touched.connect(self._set_input)

    def _rows(self) -> list[ActionSpec]:
        faults = self._faults
        return [
            ActionSpec(
                "clock", TIME, "Set the time of &day from this computer", "", self._set_time
            ),
            ActionSpec("power", NODE, "Switch off", "K", lambda: faults.apply_action("power")),
            ActionSpec("split", NODE, "Split off", "P", lambda: faults.apply_action("split")),
            ActionSpec("stall", NODE, "Pause for 2 s", "", lambda: faults.apply_action("stall")),
            ActionSpec("lead", NODE, "Make it leader", "", lambda: faults.apply_action("lead")),
            ActionSpec("fault", NODE, "Other faults…", "", faults.ask),
            ActionSpec("press", "", "Press the selected node's button", "B", self._press),
            ActionSpec("menu", "", "Open the selected node's menu", "Shift+F10", self._open_menu),
            ActionSpec("heal", "", "End all faults", "H", faults.heal),
        ]

    def _open_menu(self, where: QPoint | None = None) -> None:
        """Open the Node menu at `where`, or in the middle of the view. The view must be live."""
        if not self._player.live:
            self._reject_edit()
        else:
            middle = self._topology.mapToGlobal(self._topology.rect().center())
            self._menu.popup(where or middle)

    def _set_input(self, node: int, pin: int, value: float) -> None:
        # A button must come up again, even if the user has paused the view while holding it.
        is_release = not value and self._pressed == (node, pin)
        if self._feed is not None and (self._player.live or is_release):
            self._pressed = (node, pin) if value else None
            self._player.expect_write()
            self._feed.simulated.set_input(node, pin, value)
        elif value:
            self._topology.parts.release()  # The message takes the mouse away.
            self._reject_edit()

    def _reject_edit(self) -> None:
        if self._feed is None:
            self._show_error(_IS_A_RECORDING)
        else:
            self._on_edit_in_past()

    def _set_time(self) -> None:
        """Give the cluster this host's time of day. The result appears among the events."""
        assert self._feed is not None  # Without a feed, this action is disabled.
        link = self._feed.link
        try:
            link.client.set_time(time.time(), link.now_ms())
        except ValueError as error:
            self._show_error(str(error))
        link.transport.flush()

    def _press(self) -> None:
        """Click the selected node's first button. If no node is selected, use the leader."""
        node = self._faults.node
        card = None if node is None else self._topology.scene.nodes.get(node)
        pin = first_button(card.parts) if card else None
        if pin is None:
            self._show_error("This node has no button: select another node.")
            return
        self._topology.touched.emit(node, pin, 1)
        self._topology.touched.emit(node, pin, 0)
