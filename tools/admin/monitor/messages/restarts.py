"""Finds the restarts that no push, update, command or sleep explains, and tells such incidents.

A node counts those itself (firmware.services.restarts), and `status` asks for that count.
"""

from collections import Counter

from raftnow.client.connection.link import clock_ms
from raftnow.firmware.services.restarts import STABLE_MS
from raftnow.raft.wire.framing import EPOCH_MS
from raftnow.tools.admin.monitor.messages.budget import Budget
from raftnow.tools.admin.monitor.messages.outbox import Outbox
from raftnow.tools.admin.status.facts import Node
from raftnow.tools.admin.status.report import Report

_SETTLED_S = 20  # The boards of one power cut are all back within this time.


class RestartFinder:
    """Compares the reports of `status`. `boots` is that of an earlier monitor, or {}.

    Attributes:
        boots: {node id as text: (its last `Node.boot`, its count of restarts)}.
        has_self_test: True if the self-test ran in the last report.
    """

    def __init__(self, boots: dict[str, tuple[str, int]]) -> None:
        self.boots = boots
        self.has_self_test = False
        self._waiting: list[Node] = []

    def find(self, report: Report) -> list[Node]:
        """Return each node as often as it has restarted since the last call."""
        had_self_test = self.has_self_test
        self.has_self_test = any(node.is_self_test for node in report["nodes"])
        explained = *report["may_be_offline"], *report.get("usb_resets", ())
        found = []
        for node in report["nodes"]:
            count = self._new_restarts(node)
            if not (had_self_test or self.has_self_test or node.id in explained):
                found += count * [node]

        # The other boards of a power cut may be in the next report.
        if not self._waiting and any((node.uptime_s or 0) < _SETTLED_S for node in found):
            self._waiting = found
            return []
        found, self._waiting = self._waiting + found, []
        return found

    def _new_restarts(self, node: Node) -> int:
        if node.restarts is None or node.boot is None or node.uptime_s is None:
            return 0
        uptime_ms, count = 1000 * node.uptime_s, node.restarts
        last_boot, known = self.boots.get(str(node.id), (node.boot, count))
        self.boots[str(node.id)] = node.boot, count
        # A node that keeps running begins new epochs too.
        has_booted = node.boot != last_boot and uptime_ms < EPOCH_MS
        if has_booted and uptime_ms >= STABLE_MS:
            return 1  # It was in a gap, and the node has since forgotten the cause.
        return count - known if count >= known else min(count, 1)


class Incidents:
    """Tells through `outbox` that nodes have `done` something, within a budget for faults."""

    def __init__(self, outbox: Outbox, done: str) -> None:
        self._outbox = outbox
        self._done = done
        self._budget = Budget()
        self._untold: Counter[str] = Counter()
        self._first_ms = 0

    def add(self, label: str, ago_ms: int = 0) -> None:
        if not self._untold:
            self._first_ms = clock_ms() - ago_ms
        self._untold[label] += 1

    def step(self, node_count: int) -> None:
        """Put all untold ones into a line, if the budget allows that."""
        untold = self._untold
        if not (untold and self._budget.allows()):
            return
        nodes = f"all {node_count} nodes" if len(untold) == node_count > 1 else ", ".join(untold)
        text = f"{nodes} {'has' if len(untold) == 1 else 'have'} {self._done}"
        if (most := max(untold.values())) > 1:
            text += f" {most} times" if min(untold.values()) == most else f" up to {most} times"
        self._outbox.add_fault(text, "", self._first_ms)
        self._budget.use()
        untold.clear()
