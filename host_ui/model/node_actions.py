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

NOTICED_MS = 3000  # A partition takes at most this long to show up in every voter's frames.


def is_news(command: Command) -> bool:
    """Return True if the user should be told the result of the finished `command`.

    A successful fault or admin request needs no message, because the user sees its effect. Setting
    the time is the exception.
    """
    sets_time = command.fault is None and command.operation == ADMIN_SET_TIME
    return command.state != DONE or not command.is_admin_request or sets_time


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
        self._pending_faults: dict[Fault, list[Command]] = {}
        # This is the last `SimulationState.heals` that was seen.
        self._heals: int | None = None

    def offers(self, node: int, is_gone: bool, now_ms: int) -> dict[str, tuple[str, str]]:
        """Return the actions to offer the user for `node`, as {name: (label, fault to inject)}."""
        if not self._simulated:
            power = ("Restart", f"reboot {node}")
        elif is_gone:
            power = ("Switch on", f"start {node}")
        else:
            power = ("Switch off", f"kill {node}")

        if node == self._history.model.leader():
            lead = ("Step down", f"step-down {node}")
        else:
            lead = ("Make it leader", f"transfer {node}")

        return {
            "power": power,
            "lead": lead,
            "stall": ("Pause for 2 s", f"pause {node}"),
            "split": self._partition_offer(node, now_ms),
        }

    def _partition_offer(self, node: int, now_ms: int) -> tuple[str, str]:
        """Return (label, fault to inject) for splitting the node off, or for reconnecting it."""
        isolated = self._isolated_nodes(now_ms)
        if node in isolated:
            label = "Reconnect"
            isolated.remove(node)
        else:
            label = "Split off"
            isolated.add(node)

        rest = set(self._history.model.node_ids()) - isolated
        if not isolated or not rest:
            return label, "heal"  # All nodes would be on the same side.
        sides = [" ".join(map(str, sorted(side))) for side in (isolated, rest)]
        return label, "partition " + " / ".join(sides)

    def _isolated_nodes(self, now_ms: int) -> set[int]:
        """Return the first group of the active partition, which is the side that was split off."""
        for fault in active_faults(self._history.model, now_ms):
            if fault.kind == "partition":
                return set(fault.groups[0])
        return set()

    def do(self, fault: Fault, now_ms: int) -> list[Command]:
        """Inject `fault`, and return its requests. Raises FaultError if that is not possible."""
        commands = self._injector.do(fault, now_ms)
        self._pending_faults[fault] = commands
        self.tick(now_ms)  # This adds the note at once if the fault needs no requests.
        return commands

    def tick(self, now_ms: int) -> None:
        """Add a note when a fault takes effect, and when another host ends the faults."""
        self._note_begun_faults(now_ms)
        self._note_healing(now_ms)

    def _note_begun_faults(self, now_ms: int) -> None:
        """Add a note for each pending fault that has begun, and forget those that have failed."""
        for fault, commands in list(self._pending_faults.items()):
            # A fault that needs no commands, such as a kill, begins at once. Any other fault begins
            # when one of its commands is done. An indeterminate command counts too, because the
            # node may have executed it without responding.
            has_begun = not commands or any(
                command.state in (DONE, STATE_INDETERMINATE) for command in commands
            )
            if has_begun:
                self._note(str(fault), now_ms)
            if has_begun or all(command.finished for command in commands):
                del self._pending_faults[fault]

    def _note_healing(self, now_ms: int) -> None:
        """Add the note "heal" if another host has ended a network fault that is still shown."""
        state = self._simulated.state if self._simulated else None
        heals_before = self._heals
        self._heals = state.heals if state else None
        # A simulation counts how often its network has been healed.
        is_healed = heals_before is not None and heals_before != self._heals

        for fault, at_ms in active_faults(self._history.model, now_ms).items():
            if fault.kind not in LASTING:
                continue
            if is_healed or self._has_partition_ended(fault, age_ms=now_ms - at_ms):
                self._note("heal", now_ms)
                return

    def _has_partition_ended(self, fault: Fault, age_ms: int) -> bool:
        """Return True if `fault` is a partition that has evidently ended.

        The evidence is that voters on different sides follow the same leader. With real boards,
        that is the only sign that another host has ended the partition.
        """
        # A shared leader proves nothing if the partition lets some frames pass, or if the nodes
        # have not had time to notice it.
        is_total_partition = fault.kind == "partition" and fault.amount >= 100
        if not is_total_partition or age_ms < NOTICED_MS:
            return False
        model = self._history.model
        nodes = [model.nodes[node] for node in model.followers()]
        following_voters = {node.node_id for node in nodes if node.votes and not node.silent}
        following_sides = [group for group in fault.groups if following_voters.intersection(group)]
        return len(following_sides) > 1

    def _note(self, text: str, now_ms: int) -> None:
        self._history.note(now_ms, None, FAULT + text)
