"""The MQTT gateway under partitions, without a router, and with a hostile broker."""

from raftnow.firmware.gateway.entities import BrokerConnection, identifier, key_of, level, typed
from raftnow.firmware.gateway.gateway import ACTIVE
from raftnow.firmware.gateway.mqtt import RECEIVE_MAXIMUM
from raftnow.raft import membership
from raftnow.raft.kvstore import set_command
from raftnow.raft.message import FORWARD, REMOVED, VOTE_REQUEST
from raftnow.tools.sim.memory_broker import is_legal_topic
from tests.portable.test_gateway import House

BASE = "raftnow/demo/"


class RandomDraws:
    """Random numbers that are the same on both interpreters."""

    def __init__(self, seed: int) -> None:
        self._state = seed * 7919 + 1

    def below(self, limit: int) -> int:
        self._state = self._state * 48271 % 0x7FFFFFFF
        return self._state % limit


def record_changes(house: House, key: int) -> list:
    """Returns a list that gets each value that `key` takes on the present leader."""
    values = []
    house.leader().driver.state_machine.changed = lambda name, value: (
        name == key and values.append(value)
    )
    return values


# A confirmed change is never overwritten by an older one.


def test_write_of_a_replaced_gateway_does_not_overwrite_newer_ones():
    house = House(5)
    house.want(1, "9")
    house.until(lambda: house.told("store/1") == "9")
    values = record_changes(house, 1)
    house.isolate(house.named())
    house.want(1, "1")
    house.want(1, "2")
    house.until(lambda: house.told("store/1") == "2")
    house.cut = set()
    house.run(5000)
    assert values == [1, 2]


def test_write_from_an_earlier_appointment_of_the_same_node_is_fenced():
    house = House(proposal_ms=60_000)
    house.want(1, "9")
    house.until(lambda: house.told("store/1") == "9")
    values, first = record_changes(house, 1), house.named()
    house.drop = lambda message, to: message.type == FORWARD and message.src == first
    house.isolate(first)
    house.want(1, "1")
    house.want(1, "2")
    house.until(lambda: house.told("store/1") == "2")
    house.isolate(house.named())
    house.until(lambda: house.named() == first)
    house.drop = None
    house.run(5000)
    assert values == [1, 2]


def test_write_from_a_lost_connection_does_not_overwrite_newer_ones():
    house = House(proposal_ms=10_000)
    house.want(1, "9")
    house.until(lambda: house.told("store/1") == "9")
    values = record_changes(house, 1)
    command = set_command(1, 1)
    copies = []

    def drop_first_write(message, to):
        if message.type == FORWARD and message.data.endswith(command):
            copies.append(message.data)
        return message.type == FORWARD and copies and message.data == copies[0]

    house.drop = drop_first_write
    house.want(1, "1")
    house.until(lambda: copies)
    house.broker.connection.send_packet(0xE0, b"\x8b")
    house.want(1, "2")
    house.run(4000)
    house.drop = None
    house.run(4000)
    assert values == [1, 2]


def test_only_the_last_change_is_repeated_when_acknowledgements_are_lost():
    house = House(5)
    values = record_changes(house, 1)
    house.run(500)
    house.broker.connection.is_stalled = True
    for value in range(1, 4):
        house.want(1, str(value))
    house.run(1000)
    house.kill(house.named())
    house.until(lambda: house.told("store/1") == "3")
    house.run(1000)
    assert values == [1, 2, 3]


def run_with_random_faults(seed: int) -> int:
    """Send rising values while the gateway is disturbed; check that no node ever applies a lower
    value after a higher one. Returns the number of times that the gateway changed."""
    draws = RandomDraws(seed)
    house = House(5, proposal_ms=(1000, 3000, 20_000)[seed % 3])
    broker = house.broker
    applied = {number: [0] for number in house.nodes}
    for number, values in applied.items():
        house[number].driver.state_machine.changed = lambda key, value, to=values: to.append(value)
    sent = failovers = 0
    gateway = house.named()
    for _ in range(12):
        house.cut, house.drop = set(), None
        fault = draws.below(6)
        if fault < 2:
            house.isolate(gateway)
        elif fault == 2:
            house.cut = {(gateway, other) for other in house.nodes}
        elif fault == 3:
            house.drop = lambda message, to: message.type == FORWARD and draws.below(10) > 0
        elif house.leader() is not None:
            house.isolate(house.leader().number)
        for _ in range(1 + draws.below(16)):
            if broker.unacknowledged() < RECEIVE_MAXIMUM and draws.below(2):
                sent += 1
                house.want(1, str(sent))
            if broker.connection is not None and not draws.below(20):
                broker.connection.is_stalled = True
            if broker.connection is not None and not draws.below(20):
                broker.disconnect(0x8B)
            house.run(250)
        if house.leader() is not None and house.named() != gateway:
            gateway = house.named()
            failovers += 1
    house.cut, house.drop = set(), None
    house.want(1, str(sent + 1))
    house.until(lambda: house.told("store/1") == str(sent + 1), 90_000)
    house.run(3000)
    for values in applied.values():
        assert values == sorted(values) and values[-1] == sent + 1, (seed, values)
    return failovers


def test_random_faults_never_let_an_older_change_overwrite_a_newer_one():
    seeds = range(6)
    assert sum([run_with_random_faults(seed) for seed in seeds]) >= len(seeds)


# The search for the router does not cost the cluster its leader.


def test_bare_majority_keeps_its_leader_while_there_is_no_router():
    house = House(5)
    house.kill(house.named())
    house.kill(house.other_than(house.named()))
    house.broker.has_router = False
    term = house.leader().raft.term
    for value in range(60):
        house.run(1000)
        assert house.leader() is not None and house.leader().raft.term == term, value
    house.broker.has_router = True
    house.until(house.is_online, 70_000)
    assert house.leader().raft.term == term


def test_three_nodes_fail_over_to_a_router_on_channel_11():
    house = House()
    house.run(10_000)  # the cluster stays on a channel for that long
    house.broker.channel = 11
    house.until(lambda: house.is_online() and house.status()[1] == 11, 60_000)
    first, term = house.named(), house.leader().raft.term
    house.kill(first)
    house.until(lambda: house.named() != first and house.is_online(), 6000)
    assert house.leader().raft.term == term


def test_gateway_that_is_elected_after_a_power_cut_does_not_search_as_leader():
    house = House()
    gateway = house.named()
    house.broker.has_router = False
    house.broker.connection.close()
    for number in house.nodes:
        house.routers[number].leave(1)
        house.start(number)
    house.drop = lambda message, to: message.type == VOTE_REQUEST and message.src != gateway
    house.until(lambda: house.leader() is not None)
    house.drop = None
    term = house.leader().raft.term
    house.run(15_000)
    assert (house.leader().number, house.leader().raft.term) == (gateway, term)


# Everything that a broker can send or withhold has a bound.


def weight(value) -> int:
    """Roughly the bytes that the gateway's own objects and containers keep alive."""
    if isinstance(value, (str, bytes, bytearray)):
        return 16 + len(value)
    if type(value).__name__ in ("BrokerConnection", "MqttClient"):
        value = list(value.__dict__.values())
    elif isinstance(value, dict):
        value = list(value) + list(value.values())
    elif not isinstance(value, (list, tuple)):
        return 0
    return 16 + sum([4 + weight(one) for one in value])


def check_bounded(attack, ms: int, bytes_max: int = 10_000) -> House:
    """Call `attack(house, connection, n)` every 20 ms. The gateway's memory stays bounded, the
    leader stays, and a change gets through afterwards."""
    house = House()
    term, gateway = house.leader().raft.term, house.named()
    connections = []
    turn = BrokerConnection.poll

    def watched_turn(current, now_ms):
        connections[:] = [current]
        turn(current, now_ms)

    BrokerConnection.poll = watched_turn
    try:
        for n in range(ms // 20):
            if house.broker.connection is not None:
                attack(house, house.broker.connection, n)
            house.run(20)
            if connections and n % 10 == 0:
                assert weight(connections[0]) < bytes_max
    finally:
        BrokerConnection.poll = turn
    house.want(2, "7")
    house.until(lambda: house.told("store/2") == "7", 60_000)
    assert (house.leader().raft.term, house.named()) == (term, gateway)
    return house


def test_flood_of_values_for_unknown_keys_is_bounded():
    def attack(house, connection, n):
        for part in range(4):
            connection.deliver(0, 0, BASE + "store/%029d-%d" % (n, part), "x" * 120)

    check_bounded(attack, 3000)


def test_flood_of_states_for_unknown_nodes_is_bounded():
    def attack(house, connection, n):
        for part in range(4):
            connection.deliver(0, 0, BASE + "node/%d" % (4 * n + part), "{}")

    check_bounded(attack, 3000)


def test_long_changes_that_wait_are_bounded():
    check_long_changes("k" * 900, "5")
    check_long_changes("1", "v" * 900)


def check_long_changes(name: str, text: str) -> None:
    def attack(house, connection, n):
        house.drop = (lambda message, to: message.type == FORWARD) if n < 99 else None
        house.broker.publish_to_client(
            BASE + "store/%s/set" % (name if n else 1), text if n else "5"
        )

    check_bounded(attack, 2000, 5000)


def test_results_for_a_broker_that_does_not_read_are_bounded():
    def attack(house, connection, n):
        connection.is_stalled = True
        connection.deliver(0, 0, BASE + "store/1/set", "not a number")

    check_bounded(attack, 4000)


def test_oversized_packet_is_not_buffered():
    check_bounded(lambda house, to, n: to.send_raw(bytes(2000) if n else b"\x30\xff\xff\x7f"), 600)


def test_random_bytes_from_the_broker_only_end_the_connection():
    draws = RandomDraws(1)
    starts = (
        b"",
        b"\0\0",
        b"\x20\1",
        b"\x30\1",
        b"\x32\3\0\1",
        b"\x30\4\0\1\xff",
        b"\x30" + b"\xff" * 9,
    )

    def attack(house, connection, n):
        start = starts[draws.below(len(starts))]
        connection.send_raw(start + bytes([draws.below(256) for _ in range(draws.below(300))]))

    check_bounded(attack, 30_000)


def test_messages_on_unexpected_topics_are_ignored():
    topics = "x", BASE + "x", BASE + "node/²", BASE + "node/0", BASE + "node/1/set"
    topics += BASE + "store/1/get", BASE + "store/%", BASE + "store/%ff"
    house = check_bounded(lambda house, to, n: house.broker.want(topics[n], "5"), 20 * len(topics))
    assert house.leader().values[1] == 0 and house.broker.unacknowledged() == 0
    assert house.told("leader") == str(house.leader().number)


def test_connection_ends_if_the_broker_talks_but_answers_no_ping():
    house = House()
    connection = house.broker.connection
    connection.write = len  # the packets get lost
    house.broker.check_keep_alive = lambda stream: None
    for _ in range(65):
        connection.deliver(0, 0, "homeassistant/status", "offline")
        house.run(1000)
    assert house.broker.connection is not connection


def test_repeated_birth_messages_do_not_starve_any_key():
    house = House()
    for key in range(10, 40):
        house.at_leader(lambda raft: raft.propose(set_command(key, 1)))  # noqa: B023
    house.broker.kept.clear()
    house.broker.said.clear()
    for _ in range(250):
        house.broker.publish_to_client("homeassistant/status", "online")
        house.run(20)
    topics = [topic for topic, _ in house.broker.said]
    assert [topics.count(BASE + "store/%d" % key) for key in range(40)[10:]] == [1] * 30


def test_key_that_changes_all_the_time_does_not_starve_the_others():
    house = House(turn_ms=20)
    house.run(2000)
    house.leader().raft.propose(set_command(0, 1))
    house.leader().raft.propose(set_command(1, 5))
    house.leader().raft.propose(set_command(4, 5))
    for value in range(2, 100):
        for key in (0, 2, 3):
            house.leader().driver.replica.propose(set_command(key, value), lambda *result: None)
        house.run(20)
    assert (house.told("store/1"), house.told("store/4")) == ("5", "5")


def test_3000_retained_values_are_cleared_in_batches():
    house = House(5)
    for number in range(3000):
        house.broker.kept[BASE + "store/junk %d" % number] = "1"
    house.kill(house.named())
    house.want(1, "7")
    house.until(lambda: house.told("store/1") == "7", 30_000)
    house.run(3000)
    left = len([topic for topic in house.broker.kept if "/junk" in topic])
    assert 2900 < left < 3000 and house.broker.disconnects == []


# The MQTT protocol.


def test_every_key_has_a_legal_topic_of_its_own():
    codes = list(range(0x300)) + list(range(0xFDC0, 0xFE00)) + [0x663, 0x212A]
    codes += [plane << 16 | low for plane in range(17) for low in (0xFFFD, 0xFFFE, 0xFFFF)]
    for code in codes:
        for key in ("k%s41" % chr(code), chr(code)):
            if not "0" <= key <= "9" or len(key) > 1:
                assert is_legal_topic(level(key)) and key_of(level(key)) == key, hex(code)
                assert max(identifier(key)) <= "z", hex(code)


def test_key_with_a_control_character_is_published_and_can_be_set():
    house = House()
    house.at_leader(lambda raft: raft.propose(set_command("a\x7f", 1)))
    house.want("a%7F", "2")
    house.until(lambda: house.told("store/a%7F") == "2")
    assert house.broker.disconnects == []


def test_client_pings_although_it_keeps_receiving():
    house = House()
    for _ in range(75):
        house.broker.publish_to_client("homeassistant/status", "offline")
        house.run(200)
        assert house.broker.disconnects == []
    assert house.status()[2] == ACTIVE


def test_removed_node_loses_its_entity():
    house = House(5)
    number = house.other_than(house.named())
    config = "homeassistant/binary_sensor/raftnow_demo/node_%d/config" % number
    house.until(lambda: config in house.broker.kept)
    house.kill(number)
    house.at_leader(membership.change_role, number, REMOVED)
    house.run(3000)
    assert config not in house.broker.kept and house.told("node/%d" % number) is None


def test_only_ascii_digits_make_a_number():
    assert [typed(None, text) for text in ("3", "²", "٣")] == [3, "²", "٣"]
