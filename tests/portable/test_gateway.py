"""One node serves the MQTT broker, and another one when it cannot."""

from raftnow.firmware import metadata
from raftnow.firmware.config_values import ConfigError
from raftnow.firmware.gateway.entities import identifier, key_of, level, typed
from raftnow.firmware.gateway.gateway import (
    ACTIVE,
    NO_ROUTER,
    REJECTED,
    GatewaySettings,
    read_status,
)
from raftnow.firmware.gateway.mqtt import MqttClient
from raftnow.raft.kvstore import set_command
from raftnow.raft.message import BUSY, COMMITTED
from raftnow.tools.sim.memory_broker import MemoryBroker, MemoryRouter
from tests.portable.network import raises
from tests.portable.testbed import Testbed

SETTINGS = {"wifi": "Home", "broker": "10.0.0.5", "entities": {"lamp": {"component": "switch"}}}


class House(Testbed):
    """Nodes in reach of a router, behind which there is a broker."""

    def __init__(self, n=3, turn_ms=5, **settings):
        super().__init__(n, gateway=SETTINGS, **settings)
        self.turn_ms = turn_ms
        self.broker = MemoryBroker(lambda: self.now_ms)
        for number in self.nodes:
            self.routers[number] = MemoryRouter(self.broker, lambda: self.now_ms)
        for number in self.nodes:
            self.start(number)
        self.until(lambda: self.is_online())

    def start(self, number):
        self.boot(number)
        gateway = self[number].driver.gateway
        turn = gateway.poll
        gateway.poll = lambda now_ms: (now_ms + 1) % self.turn_ms or turn(now_ms)

    def reaches(self, number, to):
        channel = self.routers[number].listens()
        return channel == self.routers[to].listens() != 0 and super().reaches(number, to)

    def run(self, ms):
        for _ in range(0, ms, 1000):
            self.frames = []  # of hours: more than a node could hold
            super().run(min(ms, 1000))

    def until(self, is_done, ms=20_000):
        """Returns how long that took."""
        began_ms = self.now_ms
        while not is_done():
            assert self.now_ms - began_ms < ms, self.status()
            self.run(20)
        return self.now_ms - began_ms

    def named(self):
        """Number of the node that is to serve."""
        return self.leader().raft.sessions.metadata[metadata.GATEWAY] & 0xFF

    def status(self):
        return read_status(self.leader().driver.gateway.status())

    def is_online(self):
        """The broker lets somebody in, and the leader knows."""
        if self.broker.connection is None or self.leader() is None:
            return False
        status = self.status()
        return status is not None and status[2] == ACTIVE

    def kill(self, number: int) -> None:
        """Cut a node's power. If it is the gateway, the broker notices at once."""
        if number == self.named() and self.broker.connection is not None:
            self.broker.connection.close()
        self[number].off()

    def isolate(self, number: int) -> None:
        """The node loses the cluster, but not the router."""
        others = [other for other in self.nodes if other != number]
        self.cut = {(number, other) for other in others} | {(other, number) for other in others}

    def told(self, topic):
        return self.broker.kept.get("raftnow/demo/" + topic)

    def want(self, key, text):
        self.broker.want("raftnow/demo/store/%s/set" % key, text)


def test_a_node_that_does_not_lead_serves():
    house = House()
    assert house.named() not in (0, house.leader().number)
    house.until(lambda: house.told("store/4") == "0")
    assert house.told("online") == "online"
    assert house.told("leader") == str(house.leader().number)
    assert house.told("store/lamp") == "0", "a switch that nobody has used"
    assert "homeassistant/switch/raftnow_demo/store_lamp/config" in house.broker.kept
    house.want("lamp", "1")
    house.until(lambda: house.told("store/lamp") == "1")
    house.write(7)
    house.until(lambda: house.told("store/0") == "7")


def test_a_change_that_is_said_at_most_once_counts_too():
    house = House()
    house.broker.publish_to_client("raftnow/demo/store/1/set", "7")
    house.until(lambda: house.told("store/1") == "7")
    assert house.leader().driver.state_machine.values[1] == 7


def test_another_node_serves_when_one_dies_and_no_change_is_lost():
    house = House(5)
    term = house.leader().raft.term
    for value in range(1, 9):
        house.want(1, str(value))
    first = house.named()
    house[first].off()
    house.broker.connection.close()
    assert house.until(lambda: house.is_online() and house.named() != first) < 3000
    house.until(lambda: house.told("store/1") == "8")
    results = [text for topic, text in house.broker.said if topic.endswith("/result")]
    assert [text.split(":")[0] for text in results][-8:] == ["1 to %d" % n for n in range(1, 9)]
    assert house.leader().raft.term == term


def test_an_election_does_not_disturb_the_node_that_serves():
    """Not even if it wins. If it searched for the router again, the others would miss it."""
    house = House()
    first = house.named()
    connection = house.broker.connection
    house.leader().off()
    house.until(lambda: house.leader() is not None)
    house.run(1000)
    if house.leader().number != first:
        house.at_leader(lambda raft: raft.transfer(first))
        house.run(1000)
    assert house.leader().number == first == house.named()
    assert house.broker.connection is connection and house.routers[first].tries == 1


def test_a_node_may_serve_for_longer_than_its_reports_can_say():
    house = House()
    house[house.named()].driver.gateway._since_ms -= 60 * 86_400_000
    house.run(2000)
    assert house.status()[2] == ACTIVE and house.status()[3] > 48 * 86_400


def test_a_node_that_is_cut_off_stops_and_does_not_come_back():
    """The broker still hears it: two would throw each other out for ever."""
    house = House()
    first = house.named()
    house.isolate(first)
    house.until(lambda: house.named() != first and house.is_online())
    house.run(3000)
    assert not house.routers[first].is_connected()
    house.cut = set()
    connection = house.broker.connection
    house.run(5000)
    assert house.broker.connection is connection


def test_a_node_whose_serving_part_stands_still_is_replaced():
    house = House()
    first = house.named()
    house[first].driver.gateway.poll = lambda now_ms: None
    assert house.until(lambda: house.named() != first and house.is_online()) < 7000


def test_without_a_router_nodes_look_for_it_less_and_less():
    house = House()
    house.broker.has_router = False
    house.until(lambda: house.status()[2] == NO_ROUTER)
    house.run(120_000)
    tries = sum([router.tries for router in house.routers.values()])
    house.run(120_000)
    assert sum([router.tries for router in house.routers.values()]) - tries <= 4
    assert house.status()[2:] == (NO_ROUTER, 201)
    house.broker.has_router = True
    house.until(house.is_online, 70_000)


def test_a_broker_that_rejects_for_a_while():
    house = House()
    first = house.named()
    house.broker.reason = 0x86
    house.broker.connection.send_packet(0xE0, b"\x8b")
    house.until(lambda: house.status()[2:] == (REJECTED, 0x86))
    house.run(20_000)
    house.broker.reason = 0
    assert house.until(house.is_online) < 3000
    assert house.named() == first, "others would be rejected, too"


def test_a_node_whose_app_reads_a_lot_does_not_stand_still():
    house = House()
    asked = []

    def read(done):
        asked.append(house.now_ms)
        done(BUSY if len(asked) < 50 else COMMITTED)

    house[house.named()].driver.replica.read = read
    house.broker.connection.send_packet(0xE0, b"\x8b")
    house.until(lambda: len(asked) >= 50)
    assert len(set(asked)) == len(asked), "it goes on with its work before it asks again"


def test_the_cluster_follows_the_router():
    house = House(5)
    house.run(10_000)  # after a move, it stays for a while
    house.broker.channel = 6
    house.kill(house.named())
    house.until(lambda: house.is_online() and house.status()[1] == 6)
    assert {node.driver.channels.home for node in house.on()} == {6}


def test_a_router_that_restarts_moves_and_rejects():
    """The cluster never loses its leader by that, nor a change; and soon after, a node serves."""
    house = House(5)
    term = house.leader().raft.term
    for wanted in range(1, 13):
        house.broker.has_router = False
        house.run(2000)
        house.broker.channel = (1, 6, 11)[wanted % 3]
        house.broker.rejection = (0, 5, 15, 203)[wanted % 4]
        house.broker.has_router = house.broker.rejection != 0
        house.run((2000, 7000, 30_000, 60_000, 180_000)[wanted % 5])
        house.broker.rejection = 0
        house.broker.has_router = True
        house.want(1, str(wanted))
        house.until(lambda: house.told("store/1") == str(wanted), 30_000)  # noqa: B023
        assert house.leader().raft.term == term
        house.run(5000)


def test_what_has_gone_goes_at_the_broker_too():
    house = House()
    house.broker.kept["raftnow/demo/store/old"] = "3"
    house.broker.kept["raftnow/demo/store/2"] = "on"
    house.broker.kept["raftnow/demo/node/9"] = "{}"
    house.broker.said.clear()
    house.kill(house.named())
    house.until(lambda: house.told("store/old") is None and house.told("node/9") is None)
    house.until(lambda: house.told("store/2") == "0")
    said = [topic for topic, text in house.broker.said if not text]
    assert "homeassistant/number/raftnow_demo/store_old/config" in said
    assert "homeassistant/switch/raftnow_demo/store_2/config" in said, "it is a number now"


def test_what_leaves_at_once_is_small():
    """A chip's Wi-Fi keeps it until it has arrived."""
    house = House(7)
    for number in range(50):
        house.broker.kept["raftnow/demo/store/sensor %d" % number] = "told by another cluster"
        house.broker.kept["raftnow/demo/node/%d" % (number + 90)] = "{}"
    house.kill(house.named())
    house.run(60_000)
    gone = [topic for topic in house.broker.kept if "/sensor " in topic or "/node/9" in topic]
    assert not gone and house.told("node/7")
    assert house.broker.most_at_once < 2000


class Crowded:
    """A stream on which a hundred messages wait."""

    MESSAGE = b"\x30\x54\0\1a\0" + bytes(80)

    def __init__(self):
        self.taken = 0

    def read(self):
        data = (b"\x20\3\0\0\0" + 100 * self.MESSAGE)[self.taken : self.taken + 512]
        self.taken += len(data)
        return data

    def write(self, data):
        return len(data)


def test_messages_wait_where_they_take_no_heap():
    stream = Crowded()
    client = MqttClient(stream, "me", ("", ""), ("will", ""), 10, 0)
    heard = 0
    while heard < 90:
        heard += client.poll(0) is not None
        assert stream.taken < heard * len(stream.MESSAGE) + 600


def test_changes_that_have_waited_come_one_after_another():
    """Mosquitto 2.0 gives a node that comes back more at once than it asked for."""
    house = House()
    house.kill(house.named())
    for value in range(1, 201):
        house.want(1, str(value))
    most = 0
    while house.told("store/1") != "200":
        house.run(20)
        if house.broker.connection is not None:
            most = max(most, house.broker.in_hand())
    assert 0 < most < 30


def test_a_home_assistant_that_starts_is_told_all():
    house = House()
    house.until(lambda: house.told("store/lamp") == "0")
    house.broker.kept.clear()
    house.broker.publish_to_client("homeassistant/status", "online")
    house.until(lambda: house.told("store/lamp") and house.told("node/3"))


def test_what_nobody_can_mean_is_rejected_and_harms_nobody():
    house = House()
    answers = []
    for key, text in (("1", "22.5"), ("1", ""), ("%zz", "1"), ("x" * 40, "1")):
        house.want(key, text)
    house.until(lambda: len([1 for topic, _ in house.broker.said if "result" in topic]) >= 5)
    answers = [text for topic, text in house.broker.said if topic == "raftnow/demo/result"]
    assert "1 to 22.5: it must be an integer" in answers[0]
    assert not house[house.named()].driver.state_machine.values[1]


def test_a_value_keeps_its_type():
    assert [typed(3, text) for text in ("5", " -5.0 ", "+7")] == [5, -5, 7]
    assert typed("a", "5") == "5" and typed(None, "5") == 5 and typed(None, "on") == "on"
    for text in ("ON", "22.5", "", "-", "1e3"):
        raises(ValueError, typed, 3, text)


def test_keys_come_back_from_topics():
    for key in (0, 77, "lamp", "a b", "50 %/+#", "ü"):
        assert key_of(level(key)) == key
    assert identifier("a b/ü") == "a_20_b_2f__fc_"


def test_settings_say_what_is_wrong():
    good = {"wifi": "Home", "broker": "10.0.0.5"}
    assert GatewaySettings(good, "demo").port == 1883
    wrong = {
        "broker": "homeassistant.local",
        "port": 8883,
        "wifi": "",
        "entities": {"1": 3},
        "wife": "Home",
    }
    for name in wrong:
        values = dict(good)
        values[name] = wrong[name]
        raises(ConfigError, GatewaySettings, values, "demo")
    raises(ConfigError, GatewaySettings, good | {"entities": {"lamp": {"component": "#"}}}, "demo")


def test_a_key_is_set_while_nobody_looks():
    house = House()
    house.at_leader(lambda raft: raft.propose(set_command("door", "open")))
    house.until(lambda: house.told("store/door") == "open")
    assert "homeassistant/text/raftnow_demo/store_door/config" in house.broker.kept


def test_a_busy_node_that_seldom_has_its_turn():
    """What it does then takes time, and the clock goes on meanwhile."""
    house = House(turn_ms=100)
    house.run(3000)
    assert house.status()[2] == ACTIVE and house.status()[3] > 0
