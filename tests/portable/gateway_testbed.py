"""A testbed with a router and an MQTT broker."""

from raftnow.firmware.node import metadata
from raftnow.firmware.wifi.gateway_appointer import ACTIVE, Appointer, read_status
from raftnow.tools.sim.medium.memory_router import MemoryRouter
from raftnow.tools.sim.medium.wifi_driver import WifiDriver
from rigs.memory_broker import MemoryBroker
from tests.portable.testbed import Testbed

ENTITIES = {"lamp": {"component": "switch", "like": False}}
SETTINGS = {"wifi": "Home", "broker": "10.0.0.5", "entities": ENTITIES}


class GatewayTestbed(Testbed):
    """A testbed whose nodes are in range of a router with an MQTT broker behind it."""

    check_ms = 20

    def __init__(self, n=3, turn_ms=5, **settings):
        super().__init__(n, gateway=SETTINGS, **settings)
        self.turn_ms = turn_ms
        self.broker = MemoryBroker(lambda: self.now_ms)
        for number in self.nodes:
            self.start(number)
        self.until(lambda: self.is_online())

    def start(self, number):
        if number not in self.settings.get("gateway_nodes", [number]):
            self[number].configure(gateway=None)  # as the host does
        wlan = WifiDriver(
            clock=lambda: self.now_ms,
            block=lambda ms: None,  # no work takes time on this testbed
            in_range=lambda: self.broker.in_range_of(number),
            on_tune=lambda channel: None,
        )
        wlan.channel = self[number].identity.channel() or 1
        self.routers[number] = MemoryRouter(self.broker, wlan)
        self.boot(number)
        gateway = self[number].driver.replica.find(Appointer)
        tick = gateway.tick
        gateway.tick = lambda now_ms: now_ms + 1 if now_ms % self.turn_ms else tick(now_ms)

    def reaches(self, number, to):
        if not super().reaches(number, to):
            return False
        return self.routers[number].wlan.channel == self.routers[to].wlan.channel

    def run(self, ms):
        for _ in range(0, ms, 1000):
            self.frames = []  # hours of frames would not fit into MicroPython's heap
            super().run(min(ms, 1000))

    def gateway_id(self):
        """Return the id of the appointed gateway."""
        return self.leader().raft.sessions.metadata[metadata.GATEWAY] & 0xFF

    def status(self):
        return read_status(self.leader().driver.replica.find(Appointer).status())

    def is_online(self):
        """Return whether a gateway is connected to the broker and the leader sees it as active."""
        if self.broker.connection is None or self.leader() is None:
            return False
        status = self.status()
        return status is not None and status[2] == ACTIVE

    def kill(self, number: int) -> None:
        """Cut a node's power. If it is the gateway, the broker notices at once."""
        if number == self.gateway_id() and self.broker.connection is not None:
            self.broker.connection.close()
        self[number].off()

    def retained(self, topic):
        return self.broker.kept.get("raftnow/demo/" + topic)

    def results(self) -> list:
        """Return what the gateways have reported about commands, oldest first."""
        return [text for topic, text in self.broker.said if topic == "raftnow/demo/result"]

    def write_until_published(self, key, text: str, ms: int) -> None:
        """Request a write. Repeat it only if a gateway reports that the broker may have lost it."""
        topic = "store/%s" % key
        lost = "no gateway was connected: commands may be lost"
        self.broker.said.clear()
        self.request_write(key, text)
        self.until(lambda: self.retained(topic) == text or lost in self.results(), ms)
        if self.retained(topic) != text:
            self.write_by_mqtt(key, text, 1000)

    def write_by_mqtt(self, key, text, ms=20_000):
        """Request a write once, and run until it is published."""
        self.request_write(key, text)
        self.until(lambda: self.retained("store/%s" % key) == text, ms)

    def request_write(self, key, text):
        self.broker.want("raftnow/demo/store/%s/set" % key, text)
