"""The gateway refuses a command that is outside the limits of its entry."""

import pytest

from raftnow.client.config.home_assistant import expand
from tests.support.portable.entity_testbed import EntityTestbed

CLIMATE = {"component": "climate", "temperature": "goal", "mode": "mode"}
NUMBER = {"component": "number", "min": 5, "max": 600}


def results(entities, key, texts):
    testbed = EntityTestbed(expand(entities))
    testbed.run(500)
    return {text: testbed.command(key, text).rpartition(": ")[2] for text in texts}


@pytest.mark.parametrize(
    "entry, allowed, refused",
    [
        (NUMBER, ["5", "600", "5.5"], {"4.9": "must be at least 5", "6000": "must be at most 600"}),
        ({"component": "number", "max": 0.1}, ["0.1", "-7000"], {"1": "must be at most 0.1"}),
        ({"component": "number"}, ["-2000000000", "101"], {}),
        (NUMBER | {"command_template": "{{value * 60}}"}, ["36000"], {}),
        (
            {"component": "select", "options": ["eco", "büro", "🌞", 'a"b']},
            ["eco", "büro", "🌞", 'a"b'],
            dict.fromkeys(["Eco", "", "ec"], "must be one of the options"),
        ),
        (
            {"component": "text", "min": 2, "max": 3},
            ["ab", "äöü"],
            {"a": "must have at least 2 characters", "abcd": "must have at most 3 characters"},
        ),
        (
            {"component": "time"},
            ["00:00", "23:59", "06:30:15"],
            dict.fromkeys(
                ["6.30", "6:30", "24:00", "06:60", "06:30:61", "06", "", "06:3x", "06:30:00:00"],
                "must be a time like 06:30",
            ),
        ),
        ({"component": "time", "command_template": "{{value[:2]}}"}, ["06"], {}),
    ],
)
def test_command_must_keep_the_limits_that_its_entry_states(entry, allowed, refused):
    expected = dict.fromkeys(allowed, "committed") | refused

    assert results({"key": entry}, "key", expected) == expected


def test_climate_limits_its_temperature_and_its_modes():
    entities = {"heating": CLIMATE | {"min_temp": 10, "max_temp": 30, "modes": ["off", "cool"]}}
    temperatures = {"10": "committed", "30.5": "must be at most 30", "9": "must be at least 10"}
    modes = {"cool": "committed", "heat": "must be one of the modes"}

    assert results(entities, "goal", temperatures) == temperatures
    assert results(entities, "mode", modes) == modes
    assert results({"heating": CLIMATE}, "goal", ["99"]) == {"99": "committed"}


def test_key_of_several_entities_takes_what_any_of_them_allows():
    entities = {"heating": CLIMATE | {"max_temp": 30}, "goal": NUMBER | {"max": 25}}
    expected = {"28": "committed", "1": "committed", "31": "must be at most 25"}

    assert results(entities, "goal", expected) == expected


def test_limits_of_a_prefix_follow_the_type_of_the_value():
    entities = {"a*": {"max": 3}}

    assert results(entities, "a1", ["4", "3"]) == {"4": "must be at most 3", "3": "committed"}
    assert results(entities, "a2", ["four"]) == {"four": "must have at most 3 characters"}


def test_refused_command_leaves_the_key_as_it_was():
    testbed = EntityTestbed(expand({"key": NUMBER}))
    testbed.set("key", 60)
    testbed.run(500)

    assert testbed.command("key", "6000") == "key to 6000: must be at most 600"
    assert testbed.store.get("key") == 60
