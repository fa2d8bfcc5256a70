"""A test sets an input by the name that the viewer shows, and its mistakes are refused."""

import pytest

from raftnow.testing import Simulation

APP = """
import asyncio, ds18x20, onewire
from machine import ADC, Pin

async def main(cluster):
    motor = Pin(2, Pin.OUT)
    current = ADC(Pin(34))
    start = Pin(0, Pin.IN, Pin.PULL_UP)
    keys = [Pin(12, Pin.IN), Pin(13, Pin.IN)]
    probe = ds18x20.DS18X20(onewire.OneWire(Pin(5)))
    while True:
        print(current.read_u16(), start.value())
        await asyncio.sleep(0.2)
"""
MISTAKES = [
    ("curent", 0.5, "no input 'curent'.*'current' at pin 34"),
    (35, 0.5, "no input 35"),
    ("motor", 1, "no input 'motor'"),
    (2, 1, "no input 2"),
    ("keys", 1, "several inputs .* 12, 13"),
    ("start", 0.5, "0 or 1, not 0.5"),
    ("probe", 500, "from -55 to 125, not 500"),
    ("rain", 11, "from 0 to 10, not 11"),
    ("rain", float("nan"), "not nan"),
]


@pytest.fixture
def sim(app_file):
    return Simulation(app_file(APP), 1, hardware=lambda board: board.slider("rain", 0, 0, 10))


@pytest.mark.parametrize("seconds", [0, 1], ids=["before the app starts", "later"])
def test_inputs_are_set_by_their_names(sim, seconds):
    with sim:
        node = sim.node(1)
        sim.run(seconds)
        node.console_lines.clear()

        node.set_sensor("current", 1)
        node.press("start")
        sim.run(1)

        assert set(node.console_lines) == {"65535 0"}


def test_name_works_while_the_node_is_off(sim):
    with sim:
        sim.run(1)
        sim.kill(1)

        sim.node(1).set_sensor("current", 0)
        sim.restart(1)
        sim.run(1)

        assert sim.node(1).console_lines[-1] == "0 1"


@pytest.mark.parametrize("which, value, why", [*MISTAKES, (34, 50_000, "from 0 to 1, not 50000")])
def test_mistake_is_refused_at_once(sim, which, value, why):
    with sim:
        sim.run(1)

        with pytest.raises(ValueError, match=why):
            sim.node(1).set_sensor(which, value)


@pytest.mark.parametrize("which, value, why", MISTAKES)
def test_mistake_before_the_app_starts_is_refused_by_the_end(sim, which, value, why):
    with pytest.raises(ValueError, match=why), sim:
        sim.node(1).set_sensor(which, value)
        sim.run(1)


def test_failing_test_mentions_the_misspelt_input(sim):
    with pytest.raises(AssertionError, match="(?s)still false.*no input 'strat'"), sim:
        sim.node(1).press("strat")
        sim.run_until(lambda: sim.node(1).pin(2), timeout=1)


@pytest.mark.parametrize("first, last", [("current", 34), (34, "current")])
def test_last_value_counts_for_an_input_that_the_app_creates_late(app_file, first, last):
    late_app = APP.replace("    motor", "    await asyncio.sleep(3)\n    motor")
    with Simulation(app_file(late_app), 1) as sim:
        node = sim.node(1)
        node.set_sensor(last, 0.5)
        node.set_sensor(first, 0)
        sim.run(2)

        node.set_sensor(last, 1)
        sim.run(2)

        assert set(node.console_lines) == {"65535 1"}


@pytest.mark.parametrize("seconds", [0, 1], ids=["held from the start", "clicked"])
def test_press_of_a_button_whose_pin_has_become_an_output_gets_a_warning(app_file, seconds):
    app = app_file(APP.replace("    keys", "    relay = Pin(0, Pin.OUT, value=1)\n    keys"))

    with pytest.warns(UserWarning, match="presses pin 0 of node 1"), Simulation(app, 1) as sim:
        sim.run(seconds)
        if seconds:
            sim.node(1).click(0)
        else:
            sim.node(1).press(0)


COUNTS_PRESSES = """
import asyncio
from machine import Pin

async def main(cluster):
    button = Pin(0, Pin.IN, Pin.PULL_UP)
    while True:
        while button.value():
            await asyncio.sleep_ms(20)
        print("pressed")
        while not button.value():
            await asyncio.sleep_ms(20)
"""


def test_app_that_polls_its_button_sees_each_click(app_file):
    with Simulation(app_file(COUNTS_PRESSES), 1) as sim:
        sim.run(1)

        for _ in range(3):
            sim.node(1).click("button")

        assert sim.node(1).console_lines == ["pressed"] * 3
