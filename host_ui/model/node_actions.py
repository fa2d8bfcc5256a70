"""User actions on a node, such as killing it, and their notes in the history.

The path from a click to a simulated node: `NodeActions.do`, `FaultInjector.do`
(host_ui.client.faults), `SimulationControl.kill` (host_ui.client.simulation_control), a datagram,
`SimulatedCollector` (tools/demo).
"""

from raftnow.firmware.node.admin import ADMIN_SET_TIME
from raftnow.host_ui.client.client import Client
from raftnow.host_ui.client.faults import LASTING, Fault, FaultInjector
from raftnow.host_ui.client.requests import DONE, STATE_INDETERMINATE, Command
from raftnow.host_ui.client.simulation_control import SimulationControl
from raftnow.host_ui.model.active_faults import active_faults
from raftnow.host_ui.model.recording import FAULT
from raftnow.host_ui.model.timeline import Live

NOTICED_MS = 3000  # by then, every voter has noticed a partition, and has said so


def is_news(command: Command) -> bool:
    """Return False if the finished `command` has an effect that the user sees anyway."""
    is_time = command.fault is None and command.operation == ADMIN_SET_TIME
    return command.state != DONE or not command.is_admin_request or is_time


class NodeActions:
    """Fault injection on behalf of a user interface.

    Args:
        history: Receives a note for each fault that takes effect.
        client: The cluster's client.
        simulated: Falsy if the nodes are real.
    """

    def __init__(
        self, history: Live, client: Client, simulated: SimulationControl | None = None
    ) -> None:
        self._history = history
        self._injector = FaultInjector(client, simulated)
        self._simulated = simulated
        self._begun: dict[Fault, list[Command]] = {}
        self._heals: int | None = None  # the simulation's count, as last seen

    def offers(self, node: int, is_gone: bool, now_ms: int) -> dict[str, tuple[str, str]]:
        """Return the actions for `node` as {name: (label, fault text)}. `is_gone`: it is silent."""
        power = "Restart", "reboot %d"
        if self._simulated:
            power = ("Switch on", "start %d") if is_gone else ("Switch off", "kill %d")
        leads = node == self._history.model.leader()
        lead = ("Step down", "step-down %d") if leads else ("Make it leader", "transfer %d")
        offers = {"power": power, "lead": lead, "stall": ("Pause for 2 s", "pause %d")}
        offers = {name: (label, words % node) for name, (label, words) in offers.items()}
        return offers | {"split": self._split(node, now_ms)}

    def _split(self, node: int, now_ms: int) -> tuple[str, str]:
        """Return the action that partitions the node from the others, or reconnects it."""
        apart = self._split_off(now_ms)
        label = "Reconnect" if node in apart else "Split off"
        apart ^= {node}
        sides = apart, set(self._history.model.node_ids()) - apart
        if not all(sides):
            return label, "heal"
        return label, "partition " + " / ".join(" ".join(map(str, sorted(s))) for s in sides)

    def _split_off(self, now_ms: int) -> set[int]:
        """Return the nodes that are partitioned off."""
        faults = active_faults(self._history.model, now_ms)
        return set(next((f.groups[0] for f in faults if f.kind == "partition"), ()))

    def do(self, fault: Fault, now_ms: int) -> list[Command]:
        """Inject `fault`, and return its requests. Raises FaultError if that is not possible."""
        commands = self._begun[fault] = self._injector.do(fault, now_ms)
        self.tick(now_ms)
        return commands

    def tick(self, now_ms: int) -> None:
        """Add a note for each fault that has taken effect, and if somebody else has ended them."""
        state = self._simulated.state if self._simulated else None
        heals = self._heals
        self._heals = state.heals if state else None
        is_healed = heals is not None and heals != self._heals
        for fault, commands in list(self._begun.items()):
            # A node that does not respond may have applied it too.
            has_begun = not commands or any(
                c.state in (DONE, STATE_INDETERMINATE) for c in commands
            )
            if has_begun:
                self._note(str(fault), now_ms)
            if has_begun or all(command.finished for command in commands):
                del self._begun[fault]
        faults = active_faults(self._history.model, now_ms).items()
        lasting = [(fault, now_ms - at_ms) for fault, at_ms in faults if fault.kind in LASTING]
        if any(is_healed or self._is_bridged(*one) for one in lasting):
            self._note("heal", now_ms)

    def _is_bridged(self, fault: Fault, age_ms: int) -> bool:
        """Return True if `fault` is a partition, but voters on two of its sides have one leader.

        That is the only sign that another host has healed real boards.
        """
        if fault.kind != "partition" or fault.amount < 100 or age_ms < NOTICED_MS:
            return False
        model = self._history.model
        nodes = [model.nodes[node] for node in model.followers()]
        led = {node.node_id for node in nodes if node.votes and not node.silent}
        return sum(not led.isdisjoint(group) for group in fault.groups) > 1

    def _note(self, text: str, now_ms: int) -> None:
        self._history.note(now_ms, None, FAULT + text)
