"""Control of what only simulated nodes have: a power switch, inputs and reports."""

import json
from collections.abc import Sequence

from raftnow.client.connection.link import Link
from raftnow.client.operations.faults import FaultError
from raftnow.client.protocol.simulated import ACT, SimulationState
from raftnow.firmware.node.admin import ADMIN_RUN


class SimulationControl:
    """Control of the simulated nodes behind `link`. An unknown node id raises FaultError."""

    def __init__(self, link: Link) -> None:
        self._link = link

    def __bool__(self) -> bool:
        """Return True if the cluster has identified itself as simulated."""
        return self.state is not None

    @property
    def state(self) -> SimulationState | None:
        return self._link.client.subscription.state

    def kill(self, node: int, lasts_s: int = 0) -> None:
        """Power `node` off for `lasts_s` seconds, or until `start` if that is 0."""
        self._check_link()
        self._act_on("kill", node, lasts_s)

    def start(self, node: int) -> None:
        """Power `node` on."""
        self._check_link()
        self._act_on("start", node)

    def set_input(self, node: int, pin: int, value: float) -> None:
        """Set the input at `pin`: 1 (pressed) or 0 for a button, 0 to 1 for a slider."""
        self._act_on("set_input", node, pin, value)

    def part(self, groups: Sequence[Sequence[int]]) -> None:
        """Partition the nodes into `groups`. The collector still receives from all of them."""
        self._act("part", [list(group) for group in groups])

    def heal(self) -> None:
        """Remove the partition."""
        self._act("heal")

    def request_reports(self) -> None:
        """Ask for a report of each node's true state, now and whenever that changes."""
        self._act("report")

    def run_example(self, name: str) -> None:
        """Make `name`, a key of the model's `examples.EXAMPLES`, the nodes' built-in app.

        A deployed app takes precedence over the built-in one, so it is withdrawn.
        """
        leader = self._link.leader()
        runs_deployed_app = self.state is not None and not self.state.example
        if leader is not None and runs_deployed_app:
            # The app number 0 stands for no deployed app.
            self._link.client.admin_request(leader, ADMIN_RUN, 0, self._link.now_ms())
        self._act("run_example", name)

    def _check_link(self) -> None:
        if problem := self._link.transport.silence_reason():
            raise FaultError(problem)

    def _act_on(self, what: str, node: int, *args: object) -> None:
        if self.state is not None and node not in self.state.power:
            raise FaultError(f"there is no node {node}")
        self._act(what, node, *args)

    def _act(self, *words: object) -> None:
        """Ask the simulation to perform an action. `words` are its name and its arguments."""
        payload = json.dumps(words).encode()
        self._link.transport.send(self._link.client.subscription.signed(ACT, payload))
