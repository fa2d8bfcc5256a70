"""The outputs of simulated nodes, and when several nodes have that of lock_apps.py on."""

from raftnow.tools.board_sim.app_node import BOOT_MS, AppNode
from raftnow.tools.board_sim.fake_chip import Reset
from raftnow.tools.sim.observer import Observer
from raftnow.tools.sim.world import World
from tests.rigs.common.lock_apps import OUTPUT


def output_level(node: AppNode, pin: int) -> float:
    """Return the level or duty cycle of an output, whether or not the firmware is running."""
    output = node.circuit.outputs.get(pin)
    return output.level if output else 0


class OverlapFinder(Observer[AppNode]):
    """Calls `switched_on` whenever an output in `world` goes on.

    A step that blocks is simulated at once, so its output seems to go off when the step begins.
    Here, that output counts as on until the time that its own node had reached.
    """

    world: World[AppNode]

    def __init__(self) -> None:
        self._on: set[int] = set()
        self._off_us: dict[int, int] = {}

    def switched_on(self, node_ids: list[int]) -> None:
        """An output has gone on. `node_ids` are all nodes whose output is on at that moment."""
        raise NotImplementedError

    def active_nodes(self) -> list[int]:
        """Return the nodes whose output is on, whether or not their firmware runs."""
        return [node.id for node in self.world.nodes.values() if output_level(node, OUTPUT)]

    def output_changed(self, node: AppNode) -> None:
        now_us = node.app_time_us()
        if not output_level(node, OUTPUT):
            self._note_off(node)
        elif node.id not in self._on:
            self._on.add(node.id)
            blocked = [node_id for node_id, off_us in self._off_us.items() if off_us > now_us]
            self.switched_on(sorted({*self.active_nodes(), *blocked}))

    def app_failed(self, node: AppNode, error: BaseException) -> None:
        if isinstance(error, Reset):  # The app is ended by force.
            self._note_off(node)
            # A node that booted too early would release its lock, and so hide a late ending.
            ahead_us = node.app_time_us() - self.world.now_us
            self.world.after(0, node.power_on_after, ahead_us + 1000 * BOOT_MS)

    def booted(self, node: AppNode) -> None:
        self._on.discard(node.id)
        self._off_us.pop(node.id, None)  # A power cut may have ended the blocking step early.

    def _note_off(self, node: AppNode) -> None:
        if node.id in self._on:
            self._on.remove(node.id)
            self._off_us[node.id] = node.app_time_us()
