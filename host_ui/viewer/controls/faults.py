"""Fault injection: the Node menu's actions, the fault dialog and the active faults banner."""

import math
from collections.abc import Callable, Sequence
from dataclasses import replace
from html import escape

from PyQt6.QtCore import Qt
from PyQt6.QtGui import QAction
from PyQt6.QtWidgets import (
    QDialog,
    QDialogButtonBox,
    QLabel,
    QLineEdit,
    QMenu,
    QTreeWidget,
    QTreeWidgetItem,
    QVBoxLayout,
    QWidget,
)

from raftnow.client.operations.faults import (
    KINDS,
    LASTING,
    LASTS_S,
    POWER,
    REAL_BOARDS_QUESTION,
    Fault,
    FaultError,
    examples,
    parse,
)
from raftnow.host_ui.presentation.headlines import capitalized
from raftnow.host_ui.presentation.player import Player
from raftnow.host_ui.viewer.source.feed import Feed
from raftnow.host_ui.viewer.topology_view.topology import TopologyView
from raftnow.host_ui.viewer.widgets import theme
from raftnow.host_ui.viewer.widgets.banner import Banner
from raftnow.host_ui.viewer.widgets.messages import confirm
from raftnow.host_ui.viewer.widgets.qt import not_null

HELP = "Select a fault. You can edit it below, for example: mute 3 30% for 10 s"


class _InThePast(FaultError):
    """The view shows an earlier moment, or a recording."""


class FaultBanner(Banner):
    """Injects faults and lists the active ones.

    Args:
        feed: The live cluster, or None for a replay.
        player: Plays the cluster's timeline.
        topology: Tells which node is selected, and which ones are gone.
        show_error: Displays an error message.
        on_edit_in_past: Tells the user that the past cannot be changed.
    """

    def __init__(
        self,
        feed: Feed | None,
        player: Player,
        topology: TopologyView,
        show_error: Callable[[str], None],
        on_edit_in_past: Callable[[], None],
    ) -> None:
        super().__init__("fault", {"End all faults": self.heal})
        self._feed = feed
        self._player = player
        self._model = player.timeline.model
        self._topology = topology
        self._show_error = show_error
        self._on_edit_in_past = on_edit_in_past
        self.links = QMenu("Cut its link to", self)
        self.heading = QAction(self)  # The Node menu's first row names its node.
        self.heading.setEnabled(False)

    def refresh(self) -> None:
        """List the network faults that are active at the displayed time."""
        player = self._player
        texts = []
        for fault, at_ms in player.model.active_faults(player.at_ms).items():
            if fault.kind in LASTING and self._feed is not None:
                left_s = math.ceil((at_ms + fault.lasts_ms - player.at_ms) / 1000)
                # `str(fault)` would add the total duration, unless that has its default value.
                texts.append(f"{replace(fault, lasts_s=LASTS_S)}: {left_s} s left")
        self.show_text("<br>".join(map(escape, texts)))

    def update_labels(self, actions: dict[str, QAction]) -> None:
        """Update the Node menu's labels for the selected node."""
        for name, (label, _) in self._offers().items():
            actions[name].setText(label)

        model = self._model
        node = self.node
        name = "No node is selected" if node is None else capitalized(model.label(node))
        self.heading.setText(name.replace("&", "&&"))

        # List the other nodes in the submenu that cuts a link.
        self.links.clear()
        for other in model.node_ids():
            if node is not None and other != node:
                action = not_null(self.links.addAction(model.label(other)))
                action.triggered.connect(lambda _, other=other: self._cut(node, other))

    def _cut(self, one: int | None, other: int) -> None:
        """Cut the link between two nodes in both directions."""
        self.inject(f"cut {one} to {other}")
        self.inject(f"cut {other} to {one}")

    def _offers(self) -> dict[str, tuple[str, str]]:
        """Return {action name: (label, fault)} for the target node, or {} in a replay."""
        if self._feed is None:
            return {}
        node_id = self.node or 0  # No node has the id 0.
        card = self._topology.scene.nodes.get(node_id)
        is_off = card is not None and card.is_on is False
        return self._feed.actions.offers(node_id, is_off, self._feed.link.now_ms())

    @property
    def node(self) -> int | None:
        """The target of the actions: the selected node, or else the leader."""
        return self._topology.selected or self._player.model.leader()

    def switch(self, node: int, on: bool) -> None:
        """Switch a simulated node on or off."""
        kind = "start" if on else "kill"
        self.inject(f"{kind} {node}")

    def partition(self, one_side: list[int], other_side: list[int]) -> None:
        """Separate two groups of nodes, in place of any earlier partition."""
        self.inject(str(Fault("partition", (tuple(one_side), tuple(other_side)), 100)))

    def apply_action(self, name: str) -> None:
        """Apply the action `name`, a key of NodeActions.offers, to the target node."""
        if self.node is None:
            self._show_error("Select a node first: click it, or press its number.")
        elif self._feed is not None:
            _, words = self._offers()[name]
            self.inject(words)

    def inject(self, words: str) -> None:
        """Inject a fault, and show any error in a dialog. `words` is in command-line syntax."""
        try:
            self._inject_or_raise(words)
        except _InThePast:
            self._on_edit_in_past()
        except FaultError as error:
            self._show_error(str(error))

    def _inject_or_raise(self, words: str) -> None:
        """Inject a fault, after confirmation if the boards are real. Raises FaultError."""
        feed = self._feed
        if feed is None or not self._player.live:
            raise _InThePast("the past cannot be changed")
        fault = parse(words, feed.link.client.names)

        if fault.needs_consent and not (feed.may_inject or feed.simulated):
            feed.may_inject = confirm(self.window(), "Faults", REAL_BOARDS_QUESTION, "Inject")
            if not feed.may_inject:
                return

        feed.actions.do(fault, feed.link.now_ms())
        feed.link.transport.flush()

    def ask(self) -> None:
        """Open the fault dialog."""
        if not self._player.live:
            self._on_edit_in_past()
            return
        nodes = self._model.node_ids()
        node = self.node or min(nodes, default=1)
        faults = examples(node, [other for other in nodes if other != node])
        # Only simulated nodes can be switched on and off.
        is_simulated = self._feed is not None and bool(self._feed.simulated)
        possible = [fault for fault in faults if is_simulated or fault.kind not in POWER]
        FaultDialog(self.window(), possible, self._inject_or_raise).open()

    def heal(self) -> None:
        """End all faults."""
        self.inject("heal")


class FaultDialog(QDialog):
    """A dialog that explains `faults`, and calls `inject_or_raise` with the chosen one."""

    def __init__(
        self,
        parent: QWidget | None,
        faults: Sequence[Fault],
        inject_or_raise: Callable[[str], object],
    ) -> None:
        super().__init__(parent)
        self._inject_or_raise = inject_or_raise
        self.setWindowTitle("Inject a fault")
        self.setAttribute(Qt.WidgetAttribute.WA_DeleteOnClose)

        self.list = QTreeWidget()
        self.list.ensurePolished()  # Otherwise the rows get their height without the style sheet.
        self.list.setColumnCount(2)
        self.list.setHeaderHidden(True)
        self.list.setRootIsDecorated(False)
        self.list.setAccessibleName("faults")
        for fault in faults:
            description, _ = KINDS[fault.kind]
            self.list.addTopLevelItem(QTreeWidgetItem([str(fault), description]))

        # Selecting a fault copies it to the input line, where the user can edit it.
        self.line = QLineEdit()
        self.line.setAccessibleName("fault")
        self.error_label = QLabel()
        self.error_label.setWordWrap(True)
        self.list.currentItemChanged.connect(lambda item: self.line.setText(item.text(0)))
        self.list.itemDoubleClicked.connect(self.accept)
        self.list.setCurrentItem(self.list.topLevelItem(0))

        buttons = QDialogButtonBox()
        accept = buttons.addButton("Inject", QDialogButtonBox.ButtonRole.AcceptRole)
        not_null(accept).setObjectName("main")
        buttons.addButton(QDialogButtonBox.StandardButton.Cancel)
        buttons.accepted.connect(self.accept)
        buttons.rejected.connect(self.reject)

        layout = QVBoxLayout(self)
        for widget in (QLabel(HELP), self.list, self.line, self.error_label, buttons):
            layout.addWidget(widget)
        self.list.resizeColumnToContents(0)
        self.list.resizeColumnToContents(1)
        self.list.setSizeAdjustPolicy(QTreeWidget.SizeAdjustPolicy.AdjustToContents)
        self.resize(self.sizeHint())  # By itself, Qt would use only two thirds of the screen.

    def accept(self) -> None:
        """Inject the fault. On an error, show it and keep the dialog open."""
        try:
            self._inject_or_raise(self.line.text())
        except FaultError as error:
            self.error_label.setText(theme.plain(str(error)))
            self.line.setFocus()
        else:
            super().accept()
