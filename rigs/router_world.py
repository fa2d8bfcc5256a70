"""A simulated cluster with an MQTT gateway, whose router can fail, return and change channel."""

from raftnow.firmware.store.encoding import LOCK
from raftnow.tools.demo.gateway import gateway_settings
from raftnow.tools.sim.checks.holders import Holder, Keeper
from raftnow.tools.sim.node import SimulatedNode
from raftnow.tools.sim.world import World
from rigs.memory_broker import MemoryBroker, MemoryRouter


class RouterNode(SimulatedNode):
    """A node that neither hears the cluster nor is heard while it scans for the router."""

    world: "RouterWorld"
    router: MemoryRouter

    def new_router(self) -> MemoryRouter:
        self.router = MemoryRouter(self.world.broker, lambda: self.world.now_ms)
        self.router.channel = self.channel
        return self.router

    def is_deaf(self) -> bool:
        """Return True while Wi-Fi has taken the radio off the node's channel."""
        return self.router.listens() != self.channel

    def tune(self, channel: int) -> bool:
        return self.router.tune(channel) and super().tune(channel)

    def enqueue_frame(self, frame: bytes, rssi: int) -> None:
        if not self.is_deaf():
            super().enqueue_frame(frame, rssi)

    def send(self, view) -> bool:
        return self.is_deaf() or super().send(view)


class _OwnLock(Keeper):
    """An app that keeps a lock for which no other node competes."""

    def __init__(self, world: World, node: SimulatedNode, ttl_ms: int) -> None:
        self.key = LOCK + b"%d" % node.id
        super().__init__(world, node, (ttl_ms,))

    def _check_entry(self) -> None:
        pass


class RouterWorld(World):
    """A World in which every node may be the gateway. It takes the arguments of World.

    Attributes:
        broker: The MQTT broker, whose `has_router` and `channel` describe the router.
    """

    nodes: dict[int, RouterNode]

    def __init__(self, *arguments, settings: dict | None = None, **options) -> None:
        self.broker = MemoryBroker(lambda: self.now_ms)
        settings = {"gateway": gateway_settings("10.0.0.5", 1883)} | (settings or {})
        super().__init__(*arguments, settings=settings, **options)

    def node_class(self, number: int) -> type[RouterNode]:
        return RouterNode

    def set_router(self, channel: int) -> None:
        """Restart the router on `channel`, or switch it off if that is 0."""
        self.links("the router is on channel %d" % channel if channel else "the router is off")
        self.broker.has_router, self.broker.channel = channel > 0, channel or self.broker.channel
        if self.broker.connection is not None:
            self.broker.disconnect(0x8B)  # the server is shutting down

    def has_gateway(self) -> bool:
        """Return True if a node is connected to the broker."""
        return self.broker.connection is not None

    def keep_own_lock(self, node_id: int, ttl_ms: int) -> Holder:
        """Run an app on the node that takes a lock of its own, and never leaves it."""
        self.holders.append(_OwnLock(self, self.nodes[node_id], ttl_ms))
        return self.holders[-1]
