"""examples/greenhouse.py, with soil that its pump waters."""

import re
import tomllib
from pathlib import Path

import pytest

from raftnow.client.config.home_assistant import expand
from raftnow.firmware.home_assistant.entries import entry_of
from raftnow.testing import Simulation

APP = Path(__file__).parents[2] / "examples" / "greenhouse.py"
NODES = ["pump_a", "pump_b", "east", "west"]
PUMP = 4
TANK = 26
SOIL = 34
# Fractions of the sensor's range.
DRY = 0.75
WET = 0.4
LOOSE = 0
IN_AIR = 0.79
ALARM = "the tank is dry, or its switch is loose"

pytestmark = pytest.mark.costly


@pytest.fixture
def sim(app_file):
    """The example with shorter times, with a full tank, once both beds have reported wet soil."""
    source = APP.read_text().replace("MEASURES_S = 10", "MEASURES_S = 1")
    source = source.replace("WATER_S = 5", "WATER_S = 1").replace("SOAK_S = 30", "SOAK_S = 2")
    with Simulation(app_file(source, "greenhouse.py"), nodes=NODES) as sim:
        sim.always(lambda: len(pumping(sim)) <= 1)
        for name in "pump_a", "pump_b":
            sim.node(name).board.drive(TANK, lambda: 0)
        for bed in "east", "west":
            sim.node(bed).set_sensor(SOIL, WET)
        sim.run_until(lambda: sim.get("soil/east") == sim.get("soil/west") == 80)
        yield sim


def pumping(sim):
    return [node for node in sim.nodes if node.pin(PUMP)]


def stays_off(sim):
    """Let a pulse that has begun end, and return True if no other follows."""
    sim.run(1.3)
    until_s = sim.now + 6
    sim.run_until(lambda: pumping(sim) or sim.now > until_s)
    return not pumping(sim)


def test_pump_runs_in_pulses_until_the_driest_bed_is_wet(sim):
    assert stays_off(sim)

    sim.node("west").set_sensor(SOIL, DRY)
    for _ in range(2):
        sim.run_until(lambda: pumping(sim), timeout=4)
        sim.run_until(lambda: not pumping(sim), timeout=1.3)

    sim.node("west").set_sensor(SOIL, WET)
    assert stays_off(sim)

    sim.set("limit", 81)
    sim.run_until(lambda: pumping(sim), timeout=2)


def test_pump_runs_only_in_the_hours_from_its_start_once_the_time_is_known(sim):
    sim.set_time("2027-06-01 23:29:50")
    sim.node("west").set_sensor(SOIL, DRY)
    sim.set("start", "23:30")
    assert stays_off(sim)

    sim.run_until(lambda: pumping(sim) and sim.get("pumping") is True, timeout=5)
    sim.set_time("2027-06-02 03:29:00")
    sim.run_until(lambda: not pumping(sim) and sim.get("pumping") is False, timeout=1.5)
    sim.run_until(lambda: pumping(sim), timeout=4)

    sim.set_time("2027-06-02 03:30:00")
    assert stays_off(sim)


def test_app_creates_its_defaults_and_its_entities_cover_its_keys(sim):
    keys = ["start", "hours", "limit", "pumping"]
    sim.run_until(lambda: [sim.get(key) for key in keys] == ["06:00", 4, 40, False])

    lines = re.findall(r"^    (entities\..*)", APP.read_text(), re.MULTILINE)
    entities = expand(tomllib.loads("\n".join(lines))["entities"])

    for key in *keys, "soil/east", "alert/tank":
        assert "component" in entry_of(key, entities)


@pytest.mark.parametrize(
    "key, value", [("start", "6.30"), ("start", 630), ("start", "25:00"), ("limit", "high")]
)
def test_bad_setting_raises_an_alarm_and_its_default_applies(sim, key, value):
    sim.set_time("2027-06-01 06:01:00")
    sim.run_until(lambda: sim.get(key))
    good = sim.get(key)

    sim.set(key, value)
    sim.run_until(lambda: sim.get("alert/settings") == f"{key} is not valid, so {good} applies")
    sim.node("west").set_sensor(SOIL, DRY)
    sim.run_until(lambda: pumping(sim), timeout=4)

    sim.set(key, good)
    sim.run_until(lambda: sim.get("alert/settings") is None)


def test_standby_takes_the_pump_over_and_never_runs_it_at_the_same_time(sim):
    sim.node("east").set_sensor(SOIL, DRY)
    sim.run_until(lambda: pumping(sim))
    [first] = pumping(sim)

    sim.partition([first])
    sim.run_until(lambda: pumping(sim) and first not in pumping(sim))

    sim.chaos(10)
    sim.run_until(lambda: pumping(sim), timeout=15)


@pytest.mark.parametrize("level", [1, None], ids=["dry", "loose wire"])
def test_open_float_switch_stops_the_pump_and_raises_the_alarm_until_it_closes(sim, level):
    pumps = sim.node("pump_a"), sim.node("pump_b")
    sim.node("east").set_sensor(SOIL, DRY)

    sim.run_until(lambda: pumping(sim))
    for node in pumps:
        node.board.drive(TANK, lambda: level)
    sim.run_until(lambda: not pumping(sim), timeout=0.2)
    sim.run_until(lambda: sim.get("alert/tank") == ALARM, timeout=0.5)
    assert stays_off(sim)

    for node in pumps:
        node.board.drive(TANK, lambda: 0)
    sim.run_until(lambda: pumping(sim) and sim.get("alert/tank") is None)


@pytest.mark.parametrize("reading", [LOOSE, IN_AIR, None], ids=["loose", "in air", "dead"])
def test_last_reading_of_a_failed_bed_expires_and_no_longer_runs_the_pump(sim, reading):
    east = sim.node("east")
    east.set_sensor(SOIL, DRY)
    sim.run_until(lambda: pumping(sim))

    if reading is None:
        sim.kill(east)
    else:
        east.set_sensor(SOIL, reading)

    sim.run_until(lambda: sim.get("soil/east") is None)
    assert stays_off(sim)
