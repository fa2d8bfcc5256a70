"""A testbed with a router and an MQTT broker."""

from collections import namedtuple

from raftnow.firmware.home_assistant.gateway_appointer import ACTIVE, Appointer, read_status
from raftnow.firmware.node import metadata
from raftnow.tools.sim.medium.memory_router import MemoryRouter
from raftnow.tools.sim.medium.wifi_driver import WifiDriver
from tests.rigs.portable.memory_broker import MemoryBroker
from tests.support.portable.testbed import Testbed

ENTITIES = {"lamp": {"component": "switch", "like": False}, "*": {}}
SETTINGS = {"wifi": "Home", "broker": "10.0.0.5", "entities": ENTITIES}
BUTTON = SETTINGS | {"entities": ENTITIES | {"door": {"component": "button", "like": False}}}


# A packet type and some reason codes of MQTT 5.
DISCONNECT = 0xE0
BAD_CREDENTIALS = 0x86
NOT_AUTHORIZED = 0x87
SERVER_UNAVAILABLE = 0x88
SERVER_SHUTTING_DOWN = 0x8B

GatewayStatus = namedtuple("GatewayStatus", ("node", "channel", "state", "detail"))


class GatewayTestbed(Testbed):
    """A testbed whose nodes are in range of a router with an MQTT broker behind it."""

    check_ms = 20

    def __init__(self, n=3, turn_ms=5, gateway=SETTINGS, **settings):
        super().__init__(n, gateway=gateway, **settings)
        self.turn_ms = turn_ms
        self.broker = MemoryBroker(lambda: self.now_ms)
        for number in self.nodes:
            self.start(number)
        self.until(lambda: self.is_online())

    def start(self, number):
        """Boot node `number` with a new Wi-Fi driver. Its Appointer ticks only every `turn_ms`."""
        # Without the setting "gateway_nodes", every node may be the gateway.
        may_be_gateway = number in self.settings.get("gateway_nodes", [number])
        if not may_be_gateway:
            # The host gives the gateway's settings only to the nodes that may be gateways.
            self[number].configure(gateway=None)
        wlan = WifiDriver(
            clock=lambda: self.now_ms,
            # On this testbed, the driver's blocking calls take no time.
            block=lambda ms: None,
            in_range=lambda: self.broker.in_range_of(number),
            on_tune=lambda channel: None,
        )
        # A node that has saved no channel begins on channel 1.
        wlan.channel = self[number].identity.channel() or 1
        self.routers[number] = MemoryRouter(self.broker, wlan)
        self.boot(number)
        appointer = self[number].driver.replica.find(Appointer)
        tick = appointer.tick

        def tick_once_per_turn(now_ms):
            if now_ms % self.turn_ms != 0:
                # Between two turns, only ask to be called again in a millisecond.
                return now_ms + 1
            return tick(now_ms)

        appointer.tick = tick_once_per_turn

    def reaches(self, number, to):
        if not super().reaches(number, to):
            return False
        return self.routers[number].wlan.channel == self.routers[to].wlan.channel

    def run(self, ms):
        """Run for `ms`. A time of more than a second is rounded up to whole seconds."""
        for _ in range(0, ms, 1000):
            # Discard the recorded frames, because hours of them would not fit into MicroPython's
            # heap.
            self.frames = []
            super().run(min(ms, 1000))

    def gateway_id(self):
        """Return the id of the appointed gateway."""
        # The id is the low byte of the appointment.
        return self.leader().raft.sessions.metadata[metadata.GATEWAY] & 0xFF

    def status(self):
        """Return the GatewayStatus that the leader reports, or None."""
        fields = read_status(self.leader().driver.replica.find(Appointer).status())
        return None if fields is None else GatewayStatus(*fields)

    def has_status(self, state, detail):
        status = self.status()
        return status.state == state and status.detail == detail

    def is_online(self):
        """Return whether a gateway is connected to the broker and the leader sees it as active."""
        if self.broker.connection is None or self.leader() is None:
            return False
        status = self.status()
        return status is not None and status.state == ACTIVE

    def kill(self, number: int) -> None:
        """Cut a node's power. If that node is the gateway, the broker notices at once."""
        if number == self.gateway_id() and self.broker.connection is not None:
            self.broker.connection.close()
        self[number].off()

    def retained(self, topic):
        """Return the text that the broker retains for this topic of the cluster, or None."""
        return self.broker.retained.get("raftnow/demo/" + topic)

    def results(self) -> list:
        """Return what the gateways have reported about commands, oldest first."""
        return [text for topic, text in self.broker.published if topic == "raftnow/demo/result"]

    def write_until_published(self, key, text: str, ms: int) -> None:
        """Request a write. Repeat it only if a gateway reports that the broker may have lost it."""
        topic = "store/%s" % key
        lost = "no gateway was connected: commands may be lost"
        self.broker.published.clear()
        self.request_write(key, text)
        self.until(lambda: self.retained(topic) == text or lost in self.results(), ms)
        if self.retained(topic) != text:
            self.write_by_mqtt(key, text, ms=1000)

    def write_by_mqtt(self, key, text, ms=20_000):
        """Request a write once, and run until it is published."""
        self.request_write(key, text)
        self.until(lambda: self.retained("store/%s" % key) == text, ms)

    def request_write(self, key, text):
        self.broker.publish_qos_1("raftnow/demo/store/%s/set" % key, text)


def record_writes(testbed: GatewayTestbed) -> list:
    """Return a list that collects each command that the leader applies."""
    commands = []
    store = testbed.leader().driver.state_machine
    apply = store.apply
    store.apply = lambda command: commands.append(bytes(command)) or apply(command)
    return commands


def dns_answer(query: bytes, address: str) -> bytes:
    """Return the response that gives the name in `query` this IPv4 address for 60 s."""
    flags_and_counts = b"\x81\x80\0\1\0\1"  # a response with one question and one answer
    record = b"\xc0\x0c\0\1\0\1\0\0\0\x3c\0\4" + bytes(map(int, address.split(".")))
    return query[:2] + flags_and_counts + query[8:] + record
