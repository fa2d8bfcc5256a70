"""A router and an MQTT broker for a simulated world. The router can fail and change its channel.

wifi = Wifi()
world = World(1, observers=[wifi], settings=GATEWAY_SETTINGS)
"""

from raftnow.firmware.store.encoding import LOCK
from raftnow.tools.demo.home_assistant import gateway_settings
from raftnow.tools.sim.node import SimulatedNode
from raftnow.tools.sim.observer import Observer
from raftnow.tools.sim.workloads.holders import Holder
from raftnow.tools.sim.world import World
from tests.rigs.common.lock_retention import Keeper
from tests.rigs.portable.memory_broker import MemoryBroker

# Settings that allow any node to become the gateway, and to show all keys.
GATEWAY_SETTINGS: dict = {"gateway": gateway_settings("10.0.0.5", 1883) | {"entities": {"*": {}}}}
# Passing this channel to `set_router` switches the router off.
ROUTER_OFF = 0


class Wifi(Observer[SimulatedNode]):
    """Gives a world the network `broker`: a router, with an MQTT broker behind it."""

    def __init__(self) -> None:
        self.broker = MemoryBroker(lambda: self._world.now_ms)
        self._nodes: dict[int, SimulatedNode] = {}

    def added(self, node: SimulatedNode) -> None:
        """Remember a new node, and install the broker as the world's network."""
        self._world = node.world
        self._nodes[node.id] = node
        node.world.network = self.broker

    def set_router(self, channel: int) -> None:
        """Restart the router on `channel`, or switch it off if `channel` is ROUTER_OFF."""
        self._world.set_router(channel)

    def has_gateway(self) -> bool:
        """Return True if a node is connected to the broker."""
        return self.broker.connection is not None

    def probes(self) -> int:
        """Return how often the nodes have probed for the router since their last boots."""
        routers = [node.radio.router for node in self._nodes.values()]
        return sum(router.wlan.scans for router in routers if router)


class _OwnLock(Keeper):
    """An app that keeps a lock for which no other node competes."""

    def __init__(self, world: World, node: SimulatedNode, ttl_ms: int) -> None:
        self.key = LOCK + b"%d" % node.id
        super().__init__(world, node, (ttl_ms,))

    def _check_mutual_exclusion(self) -> None:
        """Skip the check: each node has its own lock, so several holders at once are correct."""


def keep_own_lock(world: World, node_id: int, ttl_ms: int) -> Holder:
    """Start an app on the node. The app takes a lock that only this node uses, and keeps it."""
    holder = _OwnLock(world, world.nodes[node_id], ttl_ms)
    world.holders.append(holder)
    return holder
