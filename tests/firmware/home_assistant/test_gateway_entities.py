"""The broker's retained topics always end up matching the store and the gateway's settings."""

import json

from raftnow.firmware.services.expiry import ttl_of, with_ttl
from raftnow.firmware.store.encoding import OWNER_OF, RESERVED, TEST_PREFIX
from raftnow.firmware.store.kvstore import (
    AS_EPHEMERAL,
    AS_OWNER,
    set_command,
)
from tests.rigs.portable.rng import Rng
from tests.support.portable.entity_testbed import BASE, EntityTestbed, expire

EXCLUDED = {"exclude": True}
ALL_KEYS = {"*": {}}
SENSORS = ("sensor", "binary_sensor")


def entry(component: str) -> dict:
    """Return an entity's entry in the gateway's settings.

    The host normally builds these entries, but its code does not run on MicroPython.
    """
    if component in ("switch", "light"):
        return {"component": component, "like": False}
    if component in SENSORS:
        return {"component": component, "sensor": True}
    return {"component": component}


def test_configured_sensor_stays_while_its_ephemeral_key_is_gone():
    entities = {"temp": entry("sensor")}
    testbed = EntityTestbed(entities)
    testbed.set("temp", 21, AS_EPHEMERAL)
    testbed.run(500)

    # The entity must survive the key's deletion, a restart of Home Assistant and a reconnection.
    testbed.set("temp", None)
    testbed.run(500)
    testbed.restart_home_assistant()
    testbed.run(500)
    testbed.connect(entities)
    testbed.run(500)

    # An empty config would have deleted the entity.
    assert (
        "homeassistant/sensor/raftnow_demo/store_temp/config",
        "",
    ) not in testbed.broker.published
    assert testbed.entities() == {"temp": [("sensor", "ephemeral/temp")]}
    assert BASE + "ephemeral/temp" not in testbed.broker.retained


def test_entities_of_earlier_settings_are_removed_even_without_a_value():
    testbed = EntityTestbed({"lamp": entry("light"), "temp": entry("sensor")})
    testbed.set("lamp", True)
    testbed.set("note", "")
    testbed.run(500)

    testbed.connect({"lamp": entry("binary_sensor"), "note": EXCLUDED})
    testbed.run(500)

    assert testbed.entities() == {"lamp": [("binary_sensor", "store/lamp")]}


def test_most_specific_entry_applies_to_a_key():
    sensor = entry("sensor")
    light = entry("light")
    testbed = EntityTestbed(
        {"*": EXCLUDED, "temp/*": sensor, "temp/raw*": EXCLUDED, "temp/lamp": light}
    )

    for key in ("job", "temp", "temp/attic", "temp/raw1", "temp/lamp", "temp/lamp2"):
        testbed.set(key, 1)
    testbed.run(500)

    components = {key: component for key, [(component, _)] in testbed.entities().items()}
    assert components == {"temp/attic": "sensor", "temp/lamp": "light", "temp/lamp2": "sensor"}
    # An excluded key is neither published nor writable by MQTT.
    assert not [topic for topic, _ in testbed.broker.published if "job" in topic]
    assert "excluded" in testbed.command("job", "2")
    assert testbed.store.get("job") == 1


def test_key_without_an_entry_is_withdrawn_and_cannot_be_written():
    testbed = EntityTestbed(ALL_KEYS)
    testbed.set("lamp", True)
    testbed.set("token", "secret")
    testbed.set("alive", 1, AS_EPHEMERAL)
    testbed.run(1000)
    assert sorted(testbed.entities()) == ["alive", "lamp", "token"]

    testbed.connect({"lamp": entry("switch")})
    testbed.run(1000)

    assert list(testbed.entities()) == ["lamp"]
    assert not [topic for topic in testbed.broker.retained if "token" in topic or "alive" in topic]
    for key in ("token", "new"):
        assert "has no entry" in testbed.command(key, "1")
    assert (testbed.store.get("token"), testbed.store.get("new")) == ("secret", None)


def test_more_new_keys_than_the_gateway_can_note_all_get_their_entities():
    testbed = EntityTestbed(ALL_KEYS)
    testbed.run(3000)

    for key in KEYS:
        testbed.set(key, 1)
    testbed.run(5000)

    assert sorted(testbed.entities()) == sorted(KEYS)


def test_later_values_are_not_sent_back_to_the_gateway():
    testbed = EntityTestbed(ALL_KEYS)
    testbed.run(3000)
    echoes = testbed.broker.echoes

    testbed.set("new", 1)
    testbed.run(500)

    assert testbed.broker.retained[BASE + "store/new"] == "1"
    assert testbed.broker.echoes == echoes


def test_limits_hold_with_the_json_and_the_floats_of_a_board():
    select = {"component": "select", "like": "", "options": ',"ops":["\\u00fc\\ud83c\\udf1e"]}'}
    number = {"component": "number", "like": 0, "options": ',"max":0.1,"min":"-5"}'}
    testbed = EntityTestbed({"scene": select, "level": number})
    testbed.run(500)

    assert testbed.command("scene", "\u00fc\U0001f31e").endswith("committed")
    assert testbed.command("scene", "\u00fc").endswith("must be one of the options")
    assert testbed.command("level", "0.1").endswith("committed")
    assert testbed.command("level", "0.11").endswith("must be at most 0.1")
    assert testbed.command("level", "-6").endswith("must be at least -5")


def test_fan_is_found_by_a_speed_key_that_the_host_has_escaped():
    """MicroPython's JSON escapes differently, so this test runs there too."""
    options = ',"pct_cmd_t":"~/store/\\u00fc\\"\\ud83c\\udf00/set"}'
    speed = 'ü"\U0001f300'
    fan = {"component": "fan", "like": False, "options": options}
    testbed = EntityTestbed({"fan": fan, speed: {"component": "", "like": 0}})
    testbed.run(500)

    testbed.command(speed, "50")

    assert testbed.store.get("fan") is True


def test_ephemeral_or_expiring_key_is_a_read_only_sensor_unless_an_entry_makes_it_a_control():
    controls = {"own": entry("number"), "n/*": entry("number"), "t/*": {"ttl": 5}}
    testbed = EntityTestbed(ALL_KEYS | controls)
    testbed.set("alive", True, AS_EPHEMERAL)
    for key in ("temp", "own", "n/1", "t/1"):
        testbed.write(with_ttl(set_command(key, 1), ttl=60, stamp=bytes(8)))
    testbed.run(1000)

    components = {key: component for key, [(component, _)] in testbed.entities().items()}
    assert (components.pop("alive"), components.pop("temp")) == ("binary_sensor", "sensor")
    assert components == {"own": "number", "n/1": "number", "t/1": "number"}
    for key in ("alive", "temp"):
        assert "read-only" in testbed.command(key, "0")
        assert testbed.store.get(key) == 1
    for key in ("own", "n%2F1", "t%2F1"):
        assert testbed.command(key, "0").endswith("committed")


def test_keys_of_the_self_test_are_not_published_whatever_the_settings():
    rng = Rng(1)
    for entities in {}, {"*": entry("sensor")}, {TEST_PREFIX + "1": entry("switch")}:
        testbed = EntityTestbed(ALL_KEYS | entities)
        for _ in range(30):
            testbed.set(TEST_PREFIX + str(rng.below(3)), rng.pick(VALUES[3:]))
            testbed.set("lamp", rng.below(9))
            testbed.run(rng.below(100))
        testbed.run(500)

        topics = [topic for topic, _ in testbed.broker.published]
        assert [topic for topic in topics if "lamp" in topic]
        assert not [topic for topic in topics if "raftnow-test" in topic]


def test_string_can_be_emptied_but_not_by_invalid_text():
    testbed = EntityTestbed(ALL_KEYS)
    testbed.set("note", "hello")
    testbed.run(500)

    # The payload of this PUBLISH packet is the byte 0xFF, which is not valid UTF-8.
    testbed.broker.connection.send_packet(0x30, b"\0\x1b" + BASE.encode() + b"store/note/set\0\xff")
    testbed.run(200)

    assert testbed.store.get("note") == "hello"
    assert testbed.command("note", "").endswith("committed")
    assert testbed.store.get("note") == ""
    # A key that does not exist yet cannot be set to an empty string.
    assert testbed.command("other", "").endswith("the value is empty")


def test_changes_are_published_during_a_resync_which_ends_although_keys_come_and_go():
    testbed = EntityTestbed(ALL_KEYS)
    testbed.round_trip_ms = 40
    for number in range(200):
        testbed.set("sensor%d" % number, 1)
    testbed.run(10_000)
    testbed.broker.published.clear()
    # Home Assistant's restart begins the resync.
    testbed.restart_home_assistant()
    resyncs = 0

    # Every 100 ms, one key is created, one is deleted and one changes.
    for number in range(200):
        testbed.set("job%d" % number, 1)
        testbed.set("job%d" % (number - 5), None)
        testbed.set("lamp", number)
        testbed.run(100)
        retained_number = int(testbed.broker.retained.get(BASE + "store/lamp", 0))
        assert number - retained_number <= 10, "a change is at most a second late"

        # Count the finished resyncs. Only a resync publishes "sensor99", and that key comes last.
        resyncs += testbed.broker.published.count((BASE + "store/sensor99", "1"))
        testbed.broker.published.clear()

    testbed.run(500)

    assert resyncs == 1, "one resync"
    assert len(testbed.entities()) == 200 + 5 + 1, "the sensors, the last five jobs and the lamp"


KEYS = ["k%d" % number for number in range(50)]
VALUES = (None, None, None, 1, 2, 0.5, True, "on air", "")
DEFAULTS = {bool: "switch", int: "number", float: "number", str: "text"}


def random_entities(rng: Rng) -> dict:
    """Return random entity settings for a few keys and patterns, of which some are excluded."""
    # The component "" publishes a key's value, but announces no entity for it.
    components = ("binary_sensor", "light", "number", "sensor", "switch", "text", "")
    entities = {"*": {}} if rng.below(3) else {}
    for name in [rng.pick(KEYS) for _ in range(6)] + ["k*", "k1*", "k3*"]:
        if rng.below(2):
            entities[name] = entry(rng.pick(components)) if rng.below(3) else EXCLUDED
    return entities


def options_of(key: str, entities: dict) -> dict:
    """Return the most specific entry of `entities` that matches `key`, or EXCLUDED."""
    # A key has at most three characters. The longest matching prefix wins.
    patterns = [key[:size] + "*" for size in (3, 2, 1, 0)]
    for name in [key] + patterns:
        if name in entities:
            return entities[name]
    return EXCLUDED


def expected_entity(testbed: EntityTestbed, key: str, entities: dict) -> tuple | None:
    """Return the (component, state topic, payload) that the docs promise for `key`, or None."""
    value = testbed.store.get(key)
    options = options_of(key, entities)
    component = options.get("component", DEFAULTS.get(type(value)))
    if options == EXCLUDED:
        return None

    if value is None:
        # A missing key has an entity only if the settings list it by its exact name, and give it a
        # component.
        if not component or key not in entities:
            return None
        # A sensor without a value is shown as unavailable, like an ephemeral key that is gone.
        is_ephemeral = component in SENSORS
        payload = "OFF" if component in ("switch", "light") else ""
    else:
        is_ephemeral = OWNER_OF + key.encode() in testbed.store.leases()
        payload = "ON" if value is True else str(value)
        if is_ephemeral and "component" not in options:
            component = "binary_sensor" if value is True else "sensor"

    part = "ephemeral/" if is_ephemeral else "store/"
    return component, part + key, payload


def check_broker(testbed: EntityTestbed, entities: dict, must_stay: dict, may_stay: dict) -> None:
    """Assert that the broker retains exactly the topics that `expected_entity` gives for each key.

    Args:
        testbed: The store and the broker, after they have settled.
        entities: The settings.
        must_stay: For each key, the entity that must remain after the key is gone.
        may_stay: For each key, the number of entities that may remain after the key is gone.
    """
    announced = testbed.entities()
    expected = {}
    for key in KEYS:
        entity = expected_entity(testbed, key, entities)
        options = options_of(key, entities)
        actual = announced.get(key, [])
        if entity is not None:
            component, topic, payload = entity
            # With the component "", only the value is published, and no entity is announced.
            assert actual == ([(component, topic)] if component else []), (key, actual, entity)
            if component:
                # Each entity has a marker topic, which holds "store" or "ephemeral".
                expected["entity/%s/%s" % (component, key)] = topic.split("/")[0]
            if payload:
                expected[topic] = payload
            continue

        # The key is gone or excluded, but the entity of an ephemeral key may be left.
        if key in must_stay:
            assert actual == [must_stay[key]], (key, actual)
        allowed = (
            [options["component"]] if "component" in options else tuple(DEFAULTS.values()) + SENSORS
        )
        markers = {kind: "entity/%s/%s" % (kind, key) for kind in allowed}
        left = [kind for kind in markers if BASE + markers[kind] in testbed.broker.retained]
        left_max = 0 if options == EXCLUDED else may_stay.get(key, 0)
        assert len(left) <= left_max, (key, left)
        # Each entity that is still announced must have its marker.
        assert all([component in left for component, _ in actual]), (key, actual)
        expected.update({markers[kind]: "ephemeral" for kind in left})

    retained = {
        topic[len(BASE) :]: text
        for topic, text in testbed.broker.retained.items()
        if topic.startswith(BASE) and topic.split("/")[2] in ("store", "ephemeral", "entity")
    }
    assert retained == expected, set(retained.items()) ^ set(expected.items())


def allow_for_new_gateway(before: dict, entities: dict, must_stay: dict, may_stay: dict) -> None:
    """Update `must_stay` and `may_stay` (see `check_broker`) when a new gateway takes over.

    The old gateway had the settings `before`, and the new one has the settings `entities`.
    """
    for key in KEYS:
        is_changed = options_of(key, entities) != options_of(key, before)
        if key in entities or is_changed:
            # The new settings decide on this key's entity, so the old entity need not stay.
            must_stay.pop(key, None)
        if entities.get(key, {}).get("component") in SENSORS:
            # The gateway cannot tell a configured sensor that has no value from a sensor whose
            # ephemeral key is gone. So one entity may stay.
            may_stay.setdefault(key, 1)
        if key in may_stay and is_changed:
            # One more entity may stay if the settings change back before the resync ends.
            may_stay[key] += 1


def note_ephemeral_keys(
    testbed: EntityTestbed, entities: dict, must_stay: dict, may_stay: dict
) -> None:
    """Record which of the current entities may or must remain once their keys are gone.

    This updates `must_stay` and `may_stay`, which `check_broker` describes.
    """
    for key in KEYS:
        entity = expected_entity(testbed, key, entities)
        if entity is None:
            continue

        component, topic, _ = entity
        if topic.startswith("ephemeral"):
            # At most one entity may outlive this key.
            may_stay[key] = 1
            # The current entity must outlive the key, unless the settings list the key by name.
            if component and key not in entities:
                must_stay[key] = (component, topic)
        else:
            # An ordinary key leaves no entity behind.
            may_stay.pop(key, None)


def run_with_random_changes(seed: int) -> int:
    """Change the store and the settings, and replace the gateway in the middle of its work.

    Returns:
        How often an entity had to outlive its ephemeral key.
    """
    rng = Rng(seed)
    entities = ALL_KEYS
    testbed = EntityTestbed(entities)
    # An entity can remain after its ephemeral key is gone. These two dicts tell `check_broker`
    # which entities must remain, and how many may.
    must_stay = {}
    may_stay = {}
    outlived = 0
    testbed.poll_ms = 100
    for _ in range(10):
        testbed.round_trip_ms = rng.pick((0, 300))
        for _ in range(rng.pick((5, 50, 200))):
            key = rng.pick(KEYS)
            value = rng.pick(VALUES)
            # Only keys that sort before "k3" can be ephemeral. Three in four of their writes are.
            header = AS_EPHEMERAL if key < "k3" and rng.below(4) else AS_OWNER
            testbed.set(key, value, header)
            if header == AS_EPHEMERAL:
                may_stay.setdefault(key, 1)  # One entity may outlive this key.
            if value is not None:
                must_stay.pop(key, None)  # The new value may replace the old entity.

            # After about one write in 30, disturb the gateway.
            event = rng.below(300)
            if event == 0:
                # Install a snapshot that starts at the key "k3". This deletes all ephemeral keys.
                records, _ = testbed.store.records(first=b"k3", end=RESERVED, size=1000)
                testbed.store.restore([records])
            elif event < 3 and testbed.broker.connection is not None:
                testbed.restart_home_assistant()
            elif event < 10:
                # Replace the gateway. Sometimes the new gateway has different settings.
                testbed.lose_connection_after(rng.below(10))
                before = entities
                if event < 6:
                    entities = random_entities(rng)
                allow_for_new_gateway(before, entities, must_stay, may_stay)
                testbed.connect(entities)

            # Two times out of three, the gateway does not run after the write, so changes pile up.
            if rng.below(3) == 2:
                testbed.run(testbed.poll_ms)

        # Let the gateway finish all its work before the check.
        testbed.round_trip_ms = 0
        testbed.run(100_000)
        testbed.broker.published.clear()
        check_broker(testbed, entities, must_stay, may_stay)

        outlived += len([key for key in must_stay if testbed.store.get(key) is None])
        note_ephemeral_keys(testbed, entities, must_stay, may_stay)
    return outlived


def test_broker_ends_with_what_the_store_and_the_settings_mean():
    # `run_with_random_changes` contains the assertions about the broker.
    outlived = sum([run_with_random_changes(seed) for seed in range(6)])

    assert outlived > 0, "no entity had to outlive its key, so that case was not tested"


def test_expired_sensor_is_unavailable_and_keeps_its_entity():
    for entities in ({"temp": entry("sensor")}, {"t*": entry("sensor")}):
        testbed = EntityTestbed(entities)
        testbed.set("temp", 21)
        testbed.run(500)

        # With a TTL, the key moves from the topic "store/temp" to "ephemeral/temp".
        testbed.write(with_ttl(set_command("temp", 21), ttl=60, stamp=bytes(8)))
        testbed.run(500)
        assert testbed.broker.retained[BASE + "ephemeral/temp"] == "21"

        expire(testbed)
        assert testbed.entities() == {"temp": [("sensor", "ephemeral/temp")]}
        assert not [topic for topic in testbed.broker.retained if topic.endswith("ephemeral/temp")]
        assert BASE + "store/temp" not in testbed.broker.retained


def test_switch_with_a_ttl_turns_off_and_can_be_switched_on_again():
    testbed = EntityTestbed({"heat": entry("switch") | {"ttl": 600}})
    testbed.run(500)

    for _ in range(2):
        assert testbed.command("heat", "ON") == "heat to ON: committed"
        _, timer = testbed.store.timer(0)
        # A timer counts its TTL in quarters of a second.
        assert ttl_of(timer) == 4 * 600
        assert testbed.broker.retained[BASE + "store/heat"] == "ON"
        expire(testbed)
        assert testbed.broker.retained[BASE + "store/heat"] == "OFF"

    configs = {text for topic, text in testbed.broker.published if "store_heat" in topic}
    assert len(configs) == 1, "the entity's config never changes"


def event_counts(testbed):
    """Run for a second. Then return the count from each "bell" event published so far."""
    testbed.run(1000)
    topic = BASE + "store/bell/event"
    assert topic not in testbed.broker.retained
    return [
        json.loads(text)["count"]
        for its_topic, text in testbed.broker.published
        if its_topic == topic
    ]


def test_counter_gives_one_event_per_increment_and_none_for_a_restart():
    entities = {"bell": entry("event")}
    testbed = EntityTestbed(entities)
    assert event_counts(testbed) == []
    [(component, _)] = testbed.entities()["bell"]
    assert component == "event"

    for count in (1, 2, 3):
        testbed.set("bell", count)
    assert event_counts(testbed) == [1, 2, 3]

    # Neither a restart of Home Assistant nor a reconnection adds an event to the list.
    testbed.restart_home_assistant()
    testbed.run(500)
    testbed.connect(entities)
    assert event_counts(testbed) == [1, 2, 3]

    # The gateway needs more than one batch for this many events.
    testbed.set("bell", 90)
    assert event_counts(testbed) == list(range(1, 91))


def test_counter_that_is_reset_or_set_far_ahead_gives_no_events():
    testbed = EntityTestbed({"bell": entry("event")})

    for value in (1 << 30, 5, "text", 7, True, 2.5, None, 0):
        testbed.set("bell", value)
        assert event_counts(testbed) == []

    # An ordinary increment, from 0 to 1, still gives an event.
    testbed.set("bell", 1)
    assert event_counts(testbed) == [1]


def test_sensor_that_was_unavailable_does_not_depend_on_its_old_topic_once_it_is_permanent():
    """A sensor without a value has a second availability topic ("avty"), which says "offline".

    Once the key is set, the config drops that topic. `avty_mode` must still be "all": with
    "latest", Home Assistant would keep the last "offline".
    """
    testbed = EntityTestbed({"temp": entry("sensor")})
    testbed.run(500)

    testbed.set("temp", 21)
    testbed.run(500)

    config = json.loads(
        testbed.broker.retained["homeassistant/sensor/raftnow_demo/store_temp/config"]
    )
    assert config["avty"] == [{"t": "~/online"}]
    assert config["avty_mode"] == "all"
