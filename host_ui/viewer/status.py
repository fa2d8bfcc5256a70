"""Finds problems between the nodes and this host, and of their apps. No Qt."""

from collections import deque

from raftnow.host_ui.client.apps import complaint_texts
from raftnow.host_ui.client.link import Link
from raftnow.host_ui.model.model import Model
from raftnow.raft.wire import VERSION

LOSS_S, LOSS_MAX = 5, 0.2  # share of frames that may be lost within LOSS_S


class StatusMonitor:
    """Watches `link`. Call `tick` regularly. `simulated`: true if the nodes run on this host."""

    def __init__(self, link: Link, simulated=None):
        self._link = link
        self._simulated = simulated
        # Each second: (sent, missed, lost datagrams, rejected).
        self._counts = deque([(0, 0, 0, 0)], maxlen=1 + LOSS_S)
        self._due_ms = 0
        self._complaint = ""  # a problem of a node's app

    def tick(self, model: Model, now_ms: int) -> None:
        """Count what was heard."""
        if now_ms >= self._due_ms:
            self._due_ms = now_ms + 1000
            nodes, client = model.nodes.values(), self._link.client
            missed = sum(node.missed for node in nodes)
            sent = missed + sum(node.frames for node in nodes)
            subscription = client.subscription
            self._counts.append((sent, missed, subscription.lost, subscription.rejected))
            failed = min(complaint_texts({b.node_id: b.complaint for b in nodes}), default="")
            self._complaint = failed[:1].upper() + failed[1:]

    def diagnosis(self) -> str:
        """The problem, and what to do; "": there is none."""
        client, unheard = self._link.client, self._link.diagnosis()
        if unheard:
            return unheard[0].upper() + unheard[1:]
        if client.other_versions:
            spoken = [f"node {n} speaks version {v}" for n, v in client.other_versions.items()]
            return (
                f"{', '.join(spoken)} of the protocol, this host {VERSION}: update the older one."
            )
        first, last = self._counts[0], self._counts[-1]
        sent, missed, datagrams, rejected = (b - a for a, b in zip(first, last, strict=True))
        if rejected:
            return f"The collector rejected frames of this host: {client.subscription.rejection}"
        if len(self._counts) > LOSS_S and missed > LOSS_MAX * max(1, sent):
            what = f"{100 * missed / sent:.0f} % of the nodes' frames are lost. "
            if self._simulated:
                return what + "This host is too busy for so many nodes: close other programs."
            if datagrams:
                return what + "The network between the collector and this host loses them."
            return what + "Move the collector closer to the nodes."
        return self._complaint
