"""How the host and the gateway turn `entities` in cluster.toml into Home Assistant entities."""

import json
import re
import tomllib

import pytest

from raftnow.client.config.cluster_config import BoardEntry, ClusterConfig, ClusterError
from raftnow.client.config.home_assistant import (
    COMPONENTS,
    collapse,
    decode_entry,
    dropped_options,
    expand,
    refused_options,
)
from raftnow.firmware.home_assistant.mqtt import level
from raftnow.firmware.store.kvstore import AS_EPHEMERAL
from tests.project.real_home_assistant import entry_per_component
from tests.support.portable.entity_testbed import BASE, EntityTestbed, expire

ALL_KEYS = '"*" = {}\n'
CLIMATE = 'component = "climate", temperature = "goal", mode = "mode"'
HEATING = f'heating = {{ {CLIMATE}, current_temperature = "temp/hall" }}\n'


def entries(toml: str) -> dict:
    return expand(tomllib.loads(toml))


def start_testbed(toml: str) -> EntityTestbed:
    testbed = EntityTestbed(entries(toml))
    testbed.run(1000)
    return testbed


def discovery_messages(testbed: EntityTestbed) -> dict:
    """Return {"component/id": discovery message} for the entities that show store keys."""

    def reject_duplicates(pairs: list) -> dict:
        assert len(dict(pairs)) == len(pairs), "an option is given twice"
        return dict(pairs)

    testbed.run(1000)
    messages = {}
    for topic, text in testbed.broker.retained.items():
        if "/store_" in topic:
            component = topic.split("/")[1]
            entity_id = topic.split("/store_")[1].removesuffix("/config")
            messages[f"{component}/{entity_id}"] = json.loads(
                text, object_pairs_hook=reject_duplicates
            )
    return messages


@pytest.mark.parametrize("has_all", [False, True])
def test_each_option_replaces_the_default_of_the_gateway(has_all):
    # Configure one entity per component, with every option set to the placeholder ["mine"].
    configured = entry_per_component(has_all)
    for component, entry in configured.items():
        option_names = ["name", "device", *COMPONENTS[component].options.split()]
        entry |= dict.fromkeys(option_names, ["mine"])
    testbed = EntityTestbed(expand(configured))

    unchecked = set(configured)
    for name, config in discovery_messages(testbed).items():
        component = name.split("/")[0]
        # `decode_entry` expands the abbreviated names. An entry has a comma for the opening brace.
        options = decode_entry({"options": "," + json.dumps(config)[1:]})
        assert all(options[option] == ["mine"] for option in COMPONENTS[component].options.split())
        # No value may end in "~", because Home Assistant would replace that with the base topic.
        assert not [value for value in config.values() if str(value).endswith("~")]
        unchecked.remove(component)

    assert not unchecked


@pytest.mark.parametrize(
    ("options", "texts", "value"),
    [
        ('component = "number"', ["warm", "21.5"], 21.5),
        ('component = "text"', ["21"], "21"),
        ('component = "lock"', ["LOCK", "ON"], True),
        ('component = "button"', ["PRESS"], True),
        ('component = "select", options = ["off", "eco"]', ["off", "eco"], "eco"),
        ('component = "select", options = ["1", "2"]', ["2"], 2),
        ('component = "switch", payload_on = "heat", payload_off = "off"', ["off", "heat"], "heat"),
        ('component = "climate", temperature = "t", mode = "k"', ["off", "heat"], "heat"),
        ('component = "valve", position = "k"', ["open", "40"], 40),
    ],
)
def test_new_key_gets_the_type_of_its_entity(options, texts, value):
    """Home Assistant sends each of `texts` as a command. The key then holds `value`."""
    testbed = start_testbed(f"k = {{ {options} }}")
    for text in texts:
        testbed.command("k", text)

    # Unlike `==`, `repr` distinguishes True from 1, and 2 from 2.0.
    assert repr(testbed.store.get("k")) == repr(value)


def test_keys_lose_their_default_entities_while_a_configured_entity_uses_them():
    testbed = start_testbed(ALL_KEYS)
    for key, value in ("goal", 21), ("mode", "off"), ("temp/hall", 19.5):
        testbed.set(key, value)
    defaults = discovery_messages(testbed).keys()
    assert defaults == {"number/goal", "text/mode", "number/temp_2f_hall"}

    # One climate entity uses all three keys, and replaces their default entities.
    testbed.connect(entries(ALL_KEYS + HEATING))
    assert discovery_messages(testbed).keys() == {"climate/heating"}
    assert testbed.broker.retained[BASE + "store/mode"] == "off"

    # "heating" becomes a switch and stops using the three keys. They get their default entities
    # back.
    testbed.connect(entries(ALL_KEYS + 'heating.component = "switch"'))
    assert discovery_messages(testbed).keys() == defaults | {"switch/heating"}


def test_gateway_shows_only_the_keys_that_have_an_entry():
    toml = HEATING + '"t/*" = {}\n"t/raw".exclude = true'
    testbed = start_testbed(toml)
    keys = ("goal", "t/1", "t/raw", "token")
    for key in keys:
        testbed.set(key, 1)
    testbed.run(1000)

    published = [key for key in keys if BASE + "store/" + level(key) in testbed.broker.retained]
    assert published == ["goal", "t/1"]


@pytest.mark.parametrize("key", ["door", "t/1", "t/missing", "bell", "temp/hall"])
def test_key_that_no_entity_sets_cannot_be_written(key):
    readers = (
        'door.component = "binary_sensor"\n"t/*".component = "sensor"\nbell.component = "event"'
    )
    testbed = start_testbed(HEATING + readers)
    testbed.set("t/1", 5)
    before = testbed.store.get(key)

    assert "read-only" in testbed.command(level(key), "1")
    assert testbed.store.get(key) == before


@pytest.mark.parametrize(
    ("options", "kind"), [("", "press"), ('device_class = "doorbell"', "ring")]
)
def test_doorbell_rings(options, kind):
    testbed = start_testbed(f'[bell]\ncomponent = "event"\n{options}')

    testbed.set("bell", 1)

    assert discovery_messages(testbed)["event/bell"]["evt_typ"] == [kind]
    assert (
        json.loads(dict(testbed.broker.published)[BASE + "store/bell/event"])["event_type"] == kind
    )


@pytest.mark.parametrize(
    ("options", "stopped", "states"),
    [
        ("", 0, [True, False]),
        ("speed_range_min = 10", 9, [True, False]),  # Home Assistant sends 9 for 0 %.
        ('payload_on = "run"\npayload_off = "stop"\nttl = 60', 0, ["run", "stop"]),
    ],
)
def test_speed_switches_its_fan_in_the_same_write(options, stopped, states):
    other = 'other = { component = "fan", percentage = "speed2" }\n'
    testbed = start_testbed(f'{other}[fan]\ncomponent = "fan"\npercentage = "speed"\n{options}')
    writes = []
    write = testbed.write
    testbed.write = lambda command: writes.append(command) or write(command)

    for speed, state in zip((10, stopped), states, strict=True):
        testbed.command("speed", str(speed))
        assert dict(testbed.store.items()) == {"speed": 10, "fan": state}, "0 % keeps the speed"
    assert len(writes) == 2


def test_options_that_misreport_a_sensor_are_dropped_with_a_warning():
    plain = {"t": {"component": "sensor"}, "motion": {"component": "binary_sensor"}}
    declared = {
        "t": plain["t"] | {"expire_after": 60, "force_update": True},
        "motion": plain["motion"] | {"off_delay": 5},
    }

    assert expand(declared) == expand(plain)
    first, second = dropped_options(declared)
    assert re.search("'t' .* dropped: expire_after, force_update.* expiring key", first)
    assert re.search("'motion' .* dropped: off_delay", second)
    assert dropped_options(plain) == []


def test_options_with_which_home_assistant_refuses_a_sensor_are_named():
    declared = {
        "limit/*": {"entity_category": "config"},
        "plug/*": {"device_class": "outlet"},
        "door": {"component": "binary_sensor", "entity_category": "config"},
    }
    harmless = {
        "a/*": {"component": "switch", "device_class": "outlet"},
        "b/*": {"ttl": 60, "entity_category": "config"},
        "c/*": {"entity_category": "diagnostic"},
    }

    limit, plug, door = refused_options(declared)

    assert re.search("'limit/.' has no component.* entity_category = \"config\"", limit)
    assert re.search("'plug/.' has no component.* device_class = \"outlet\"", plug)
    assert "'door' is a sensor" in door
    assert refused_options(harmless) == []


def test_time_is_stored_as_a_string():
    entry = expand({"start": {"component": "time"}})["start"]

    assert entry["like"] == ""
    assert "command_template" in decode_entry(entry)
    assert collapse({"start": entry}) == {"start": {"component": "time"}}


def test_entity_follows_a_key_that_is_ephemeral_or_expires():
    heating_with_ttl = HEATING.replace(" }", ", ttl = 60 }")
    testbed = start_testbed(heating_with_ttl)
    config = discovery_messages(testbed)["climate/heating"]
    # A key is published under store/ or under ephemeral/. MQTT's wildcard "+" matches both.
    assert (config["curr_temp_t"], config["temp_stat_t"]) == ("~/+/temp%2Fhall", "~/+/goal")

    testbed.set("temp/hall", 19, AS_EPHEMERAL)
    testbed.command("goal", "22")
    assert testbed.broker.retained[BASE + "ephemeral/temp%2Fhall"] == "19"
    assert testbed.broker.retained[BASE + "ephemeral/goal"] == "22"

    # Both keys vanish. Their values are withdrawn, but the entity stays.
    testbed.set("temp/hall", None)
    expire(testbed)
    assert not [topic for topic in testbed.broker.retained if "ephemeral/" in topic]
    assert discovery_messages(testbed) == {"climate/heating": config}


def test_key_used_by_an_entity_is_not_excluded_by_a_prefix_and_keeps_its_own_entity():
    others = """\
"*".exclude = true
"temp/*".component = "sensor"
goal.component = "number"
"""
    # The entities "heating" and "again" both use the keys mode and goal. "heating" also uses
    # temp/hall.
    testbed = start_testbed(HEATING + others + f"again = {{ {CLIMATE} }}")

    assert testbed.command("mode", "off").endswith("committed")
    names = {"climate/heating", "climate/again", "number/goal", "sensor/temp_2f_hall"}
    assert discovery_messages(testbed).keys() == names


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({}, None),
        ({"unit_of_measurement": "rpm"}, "measurement"),
        ({"device_class": "aqi"}, "measurement"),
        ({"device_class": "energy", "unit_of_measurement": "kWh"}, "total_increasing"),
        ({"device_class": "energy", "state_class": "total"}, "total"),
        ({"device_class": "timestamp"}, None),
        ({"device_class": "wind_direction"}, None),
    ],
)
def test_numeric_sensor_gets_a_state_class(options, expected):
    entry = expand({"t/*": {"component": "sensor"} | options})["t/*"]
    assert decode_entry(entry).get("state_class") == expected


def test_key_that_contains_a_node_name_belongs_to_the_device_of_that_node():
    boards = [BoardEntry("0" * 12, "node", 1, name="shed")]
    cluster = ClusterConfig.create("demo", [1], boards=boards, gateway={"wifi": "a"})
    testbed = start_testbed("")
    testbed.connect(entries(ALL_KEYS), names=cluster.node_config(1)["gateway"]["names"])
    for key in ("t/shed", "shed/door/open", "sheds"):
        testbed.set(key, 1)
    devices = {config["name"]: config["dev"] for config in discovery_messages(testbed).values()}

    node = json.loads(
        testbed.broker.retained["homeassistant/binary_sensor/raftnow_demo/node_1/config"]
    )
    # An entity's name leaves out the node's name: "t/shed" becomes "t".
    assert devices["t"] == devices["door/open"] == node["dev"]
    assert node["dev"]["name"] == "shed"
    # "sheds" is not the node's name, so the key "sheds" belongs to the cluster's device.
    assert node["dev"]["via_device"] == devices["sheds"]["ids"]
    assert devices["sheds"]["ids"] != node["dev"]["ids"]


@pytest.mark.parametrize(
    ("toml", "advice"),
    [
        ('door.component = "vacuum"', "one of binary_sensor, button"),
        ("door = 3", "must be a table"),
        ("k" * 33 + ".exclude = true", "32 bytes"),
        ("goal.min = 5", "needs a component"),
        ('"*/temp".exclude = true', "write * only at the end"),
        ('"job*".exclude = "no"', "must be true or false"),
        ("lamp.ttl = -5", "ttl must be 1 to 2592000 seconds"),
        ('lamp.ttl = "10 min"', "ttl must be a number of seconds"),
        ('t = { component = "sensor", ttl = 5 }', "set it in the app"),
        ('"bell/*".component = "event"', "needs the full name"),
        ('"l/*" = { component = "light", brightness = "b" }', "needs the full name"),
        ('a = { component = "switch", state_on = "1" }', "is not an option"),
        ("lamp.qos = 0", "is set by the gateway"),
        ('lamp.brightness_state_topic = "a/b"', "is set by the gateway"),
        ('lamp.brightnes = [\n"b",\n]', "did you mean 'brightness'?"),
        ("lamp.brightness = 5", "the full name of a key"),
        ('lamp.brightness = ""', "is not a key"),
        ('lamp.brightness = "lamp"', "another type"),
        ('lamp.brightness = "b"\nb.exclude = true', "is excluded"),
        (
            f'a = {{ {CLIMATE}, ttl = 5 }}\ngoal = {{ component = "number", ttl = 9 }}',
            "another ttl",
        ),
        ('a.component = "climate"\na.mode = "m"', 'needs temperature = "a key"'),
        ('a = { component = "select", options = [1] }', "a list of strings"),
        ("lamp.name = 2026-01-01", "put that in quotes"),
    ],
)
def test_mistake_is_reported_with_its_line(tmp_path, toml, advice):
    secret = "5e" * 32
    # `toml` begins at line 9, after an array that spans two lines and an empty line.
    text = f"""\
name = "a"
state.secret = "{secret}"
state.cluster_id = 1
state.initial_nodes = [
1]
[gateway.entities]
lamp.component = "light"

{toml}

[settings]"""
    (tmp_path / "a").write_text(text)

    with pytest.raises(ClusterError, match=", line 9: ") as error:
        ClusterConfig.load(tmp_path / "a")
    assert advice in str(error.value)


@pytest.mark.parametrize("has_all", [False, True])
def test_entities_of_a_lost_cluster_file_are_recovered_from_the_gateway(has_all):
    declared = entry_per_component(has_all) | tomllib.loads(
        HEATING
        + """
        "temp/*" = { component = "sensor", device_class = "temperature" }
        "set/*" = { min = 5, max = 30, ttl = 60 }
        "*" = {}
        "secret/*" = { exclude = true }
        "a/b" = { component = "light", brightness = "c/d#", payload_on = "1", payload_off = "0" }
        """
    )

    assert expand(collapse(expand(declared))) == expand(declared)


def test_recovered_entity_begins_with_its_component():
    """MicroPython's dicts have no order, so a node may report the fields in any."""
    reported = {"temp": {"ttl": 60, "component": "sensor"}}

    assert list(collapse(reported)["temp"]) == ["component", "ttl"]
