"""Diagnosis of connection problems and app failures. Independent of Qt."""

from collections import deque

from raftnow.host_ui.client.app_status import app_error_texts
from raftnow.host_ui.client.link import Link
from raftnow.host_ui.client.simulation_control import SimulationControl
from raftnow.host_ui.model.model import Model
from raftnow.raft.wire import VERSION

LOSS_S, LOSS_MAX = 5, 0.2  # warn if more than this fraction of frames is lost in LOSS_S seconds


class StatusMonitor:
    """Monitors `link`. Call `tick` regularly. `simulated` is truthy for simulated nodes."""

    def __init__(self, link: Link, simulated: SimulationControl | None = None) -> None:
        self._link = link
        self._simulated = simulated
        # One sample per second: (frames sent, missed, rejected, dropped; datagrams lost).
        self._counts = deque([(0, 0, 0, 0, 0)], maxlen=1 + LOSS_S)
        self._due_ms = 0
        self._app_error = ""  # an app error that a node has reported

    def tick(self, model: Model, now_ms: int) -> None:
        """Sample the counters, once per second."""
        if now_ms >= self._due_ms:
            self._due_ms = now_ms + 1000
            nodes = model.nodes.values()
            client = self._link.client
            missed = sum(node.missed for node in nodes)
            sent = missed + sum(node.frames for node in nodes)
            subscription = client.subscription
            self._counts.append(
                (sent, missed, subscription.rejected, subscription.dropped, subscription.lost)
            )
            errors = {node.node_id: node.app_error for node in nodes}
            failed = min(app_error_texts(errors, client.names), default="")
            is_named = any(name and failed.startswith(name) for name in client.names.values())
            self._app_error = failed if is_named else failed[:1].upper() + failed[1:]

    def diagnosis(self) -> str:
        """Return the current problem and its remedy, or "" if there is none."""
        client = self._link.client
        link_problem = self._link.diagnosis()
        if link_problem:
            return link_problem[0].upper() + link_problem[1:]
        if client.other_versions:
            versions = [
                f"{client.label(n)} uses version {v}" for n, v in client.other_versions.items()
            ]
            return (
                f"{', '.join(versions)} of the protocol, this host {VERSION}: update the older one."
            )
        first = self._counts[0]
        last = self._counts[-1]
        sent, missed, rejected, dropped, datagrams = (
            b - a for a, b in zip(first, last, strict=True)
        )
        if rejected:
            return f"The collector rejected frames from this host: {client.subscription.rejection}"
        if len(self._counts) > LOSS_S and missed > LOSS_MAX * max(1, sent):
            what = f"{100 * missed / sent:.0f} % of the nodes' frames are lost. "
            if dropped:
                return what + (
                    f"The USB link dropped {dropped} in {LOSS_S} s, because it is too slow for"
                    " them. The cluster is not affected. To see all, use a collector."
                )
            if self._simulated:
                return what + "This host is too busy for so many nodes: close other programs."
            if datagrams:
                return what + "Check the network between the collector and this host."
            board = "the node on USB" if self._link.is_usb else "the collector"
            return what + f"Move {board} closer to the nodes."
        return self._app_error
