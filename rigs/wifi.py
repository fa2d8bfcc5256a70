"""A router and an MQTT broker for a simulated world. The router can fail and change its channel.

wifi = Wifi()
world = World(1, observers=[wifi], settings=GATEWAY_SETTINGS)
"""

from raftnow.firmware.store.encoding import LOCK
from raftnow.tools.demo.gateway import gateway_settings
from raftnow.tools.sim.holders import Holder, Keeper
from raftnow.tools.sim.node import SimulatedNode
from raftnow.tools.sim.observer import Observer
from raftnow.tools.sim.world import World
from rigs.memory_broker import MemoryBroker, MemoryRouter

# Every node may be the gateway.
GATEWAY_SETTINGS: dict = {"gateway": gateway_settings("10.0.0.5", 1883)}


class Wifi(Observer[SimulatedNode]):
    """The Wi-Fi network. A node neither hears the cluster nor is heard while it scans for it.

    Attributes:
        broker: The MQTT broker, whose `has_router` and `channel` describe the router.
        routers: {node id: its Wi-Fi interface since its last boot}.
    """

    def __init__(self) -> None:
        self.broker = MemoryBroker(lambda: self._world.now_ms)
        self.routers: dict[int, MemoryRouter] = {}

    def added(self, node: SimulatedNode) -> None:
        self._world, radio = node.world, node.radio

        def new_router() -> MemoryRouter:
            router = self.routers[node.id] = MemoryRouter(self.broker, self.broker.clock)
            router.channel = radio.channel
            radio.can_tune = router.tune
            radio.is_mute = lambda: router.listens() != radio.channel
            radio.misses = lambda frame: radio.is_mute()
            return router

        node.new_router = new_router

    def set_router(self, channel: int) -> None:
        """Restart the router on `channel`, or switch it off if that is 0."""
        self._world.links(
            "the router is on channel %d" % channel if channel else "the router is off"
        )
        self.broker.has_router, self.broker.channel = channel > 0, channel or self.broker.channel
        if self.broker.connection is not None:
            self.broker.disconnect(0x8B)  # the server is shutting down

    def has_gateway(self) -> bool:
        """Return True if a node is connected to the broker."""
        return self.broker.connection is not None

    def scans(self) -> int:
        """Return how often the nodes have scanned for the router since their last boots."""
        return sum(router.tries for router in self.routers.values())


class _OwnLock(Keeper):
    """An app that keeps a lock for which no other node competes."""

    def __init__(self, world: World, node: SimulatedNode, ttl_ms: int) -> None:
        self.key = LOCK + b"%d" % node.id
        super().__init__(world, node, (ttl_ms,))

    def _check_entry(self) -> None:
        pass


def keep_own_lock(world: World, node_id: int, ttl_ms: int) -> Holder:
    """Run an app on the node that takes a lock of its own, and never leaves it."""
    holder = _OwnLock(world, world.nodes[node_id], ttl_ms)
    world.holders.append(holder)
    return holder
