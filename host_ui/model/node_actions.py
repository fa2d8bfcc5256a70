"""What a user can do to a node, such as kill it. The history notes it. No Qt.

From a click to a simulated node: `NodeActions.do`, `FaultInjector.do` (host_ui.client.faults),
`SimulationControl.kill` (host_ui.client.simulated), a datagram, `SimulatedCollector` (tools/demo).
"""

from raftnow.host_ui.client.client import Client
from raftnow.host_ui.client.faults import Fault, FaultInjector
from raftnow.host_ui.client.requests import DONE, STATE_INDETERMINATE, Command
from raftnow.host_ui.model.active_faults import active_faults
from raftnow.host_ui.model.recording import FAULT
from raftnow.host_ui.model.timeline import Live


class NodeActions:
    """Acts on the cluster of `client`, and notes it in `history`. `simulated`: a
    host_ui.client.simulated.SimulationControl; false if the nodes are real."""

    def __init__(self, history: Live, client: Client, simulated=None):
        self._history = history
        self._injector = FaultInjector(client, simulated)
        self._simulated = simulated
        self._begun: dict[Fault, list[Command]] = {}

    def offers(self, node: int, is_gone: bool, now_ms: int) -> dict[str, tuple[str, str]]:
        """The actions for node `node`: {name: (label, the fault in words)}. `is_gone`: the node
        is silent."""
        power = "Restart", "reboot %d"
        if self._simulated:
            power = ("Start again", "start %d") if is_gone else ("Kill", "kill %d")
        leads = node == self._history.model.leader()
        lead = ("Step down", "step-down %d") if leads else ("Make it leader", "transfer %d")
        offers = {"power": power, "lead": lead, "stall": ("Pause for 2 s", "pause %d")}
        offers = {name: (label, words % node) for name, (label, words) in offers.items()}
        return offers | {"split": self._split(node, now_ms)}

    def _split(self, node: int, now_ms: int) -> tuple[str, str]:
        """Split the node off from the others, or bring it back to them."""
        apart = self._split_off(now_ms)
        label = "Reconnect" if node in apart else "Split off"
        apart ^= {node}
        sides = apart, set(self._history.model.node_ids()) - apart
        if not all(sides):
            return label, "heal"
        return label, "partition " + " / ".join(" ".join(map(str, sorted(s))) for s in sides)

    def _split_off(self, now_ms):
        """The nodes that are split off."""
        faults = active_faults(self._history.model, now_ms)
        return set(next((f.groups[0] for f in faults if f.kind == "partition"), ()))

    def do(self, fault: Fault, now_ms: int) -> None:
        """Begin `fault`. Raises FaultError."""
        if self._simulated and fault == Fault("heal"):
            self._simulated.heal()
        self._begun[fault] = self._injector.do(fault, now_ms)
        self.tick(now_ms)

    def part(self, groups: list[list[int]], now_ms: int) -> None:
        """From now on, each simulated node hears only the nodes of its own group."""
        assert self._simulated is not None, "real boards cannot be partitioned this way"
        self._simulated.part(groups)
        between = " / ".join(" ".join(map(str, sorted(group))) for group in groups)
        self._note("partition %s for 600 s" % between, now_ms)

    def tick(self, now_ms: int) -> None:
        """Note the faults that nodes have begun."""
        for fault, commands in list(self._begun.items()):
            # A node that does not answer may have begun it, too.
            has_begun = not commands or any(
                c.state in (DONE, STATE_INDETERMINATE) for c in commands
            )
            if has_begun:
                self._note(str(fault), now_ms)
            if has_begun or all(command.finished for command in commands):
                del self._begun[fault]

    def _note(self, text, now_ms):
        self._history.note(now_ms, None, FAULT + text)
