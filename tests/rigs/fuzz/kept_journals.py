"""An invariant that the fuzzer adds to every run:

    kept journal   A node that has an identity never resets its journal, except in a repair that the
                   operator asked for.

Erasing a board's flash is no reset, and a journal of another node or cluster gives no identity.
"""

from raftnow.firmware.frame_types import ADMIN_REQUEST
from raftnow.firmware.node.admin import ADMIN_REPAIR
from raftnow.raft.wire.message import Message
from raftnow.tools.sim.node import SimulatedNode
from raftnow.tools.sim.observer import Observer
from raftnow.tools.sim.world import World


class KeptJournals(Observer[SimulatedNode]):
    """Raises Violation if a node of `world` resets a journal that it has itself written."""

    def __init__(self, world: World) -> None:
        # {node: the (cluster id, node id, chip id) with which it has written its journal}
        self._writers: dict[SimulatedNode, tuple[int, int, int]] = {}
        self._repairing: set[SimulatedNode] = set()
        world.observers.append(self)
        for node in world.alive():
            self.booted(node)

    def booted(self, node: SimulatedNode) -> None:
        persistence = node.running.persistence
        reset = persistence.journal.reset
        writer = node.config.cluster_id, node.config.id, node.identity.chip_id
        if persistence.lost is None:
            self._writers[node] = writer

        def checked_reset(member: int, incarnation: int, chip_id: int) -> None:
            has_identity = node.durable.identity and self._writers.get(node) == writer
            if has_identity and node not in self._repairing:
                facts = f"node {node.id} resets its journal unasked: {persistence.lost}"
                raise node.world.violation("kept journal", facts)
            reset(member, incarnation, chip_id)
            self._writers[node] = writer
            self._repairing.discard(node)

        persistence.journal.reset = checked_reset

    def accepted(self, node: SimulatedNode, frame: bytes, message: Message) -> None:
        if message.type == ADMIN_REQUEST and message.operation == ADMIN_REPAIR:
            if message.argument == node.config.id:
                self._repairing.add(node)
