"""The roles of each node over time. No Qt."""

from collections import deque

from raftnow.host_ui.client.client import ReceivedFrame
from raftnow.host_ui.model.events import SILENT
from raftnow.host_ui.model.model import SILENT_MS, Model
from raftnow.host_ui.model.recording import Item

CHANGES_MAX = 4000  # role changes, for each node


class Roles:
    """`lanes`: {node: [(since when in ms, role, term)]}. Role None: not known; SILENT: the node
    was not heard."""

    SILENT = -1

    def __init__(self):
        self.lanes = {}
        self._event_count = 0

    def take(self, model: Model, item: Item) -> None:
        """Note what `model` says after it has taken `item`. Call this for each item."""
        for event in model.events_after(self._event_count):
            if event.kind == SILENT:  # the silence was noticed then, and began earlier
                self._note(event.node, event.at_ms - SILENT_MS, self.SILENT, None)
        self._event_count = model.event_count
        message = item.message if isinstance(item, ReceivedFrame) else None
        node = message and model.nodes.get(message.src)
        if node and not node.silent:  # a frame that was recorded before does not count
            self._note(node.node_id, item.at_ms, node.role, node.term)

    def _note(self, node, at_ms, role, term):
        lane = self.lanes.setdefault(node, deque(maxlen=CHANGES_MAX))
        if not lane or lane[-1][1:] != (role, term):
            lane.append((at_ms, role, term))
