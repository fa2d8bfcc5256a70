"""A call of raftnow.testing either works or raises, so that no test passes by mistake."""

import math

import pytest

from raftnow import testing
from raftnow.testing import Simulation, SimulationFailure

PUMP = """
import asyncio
from machine import Pin
async def main(cluster):
    pump = Pin(4, Pin.OUT, value=1)
    button = Pin(0, Pin.IN, Pin.PULL_UP)
    while button.value():
        await asyncio.sleep(0.02)
    print("pressed")
"""
SLEEPS = "import machine\nasync def main(cluster):\n    machine.deepsleep(1000)\n"

# Each call in a running simulation, and a part of its error.
MISTAKES = {
    "node.pin('pump')": "number of a pin",
    "node.pin(None)": "number of a pin",
    "node.pin(99)": "has no pin 99",
    "node.pin(5)": "no app has used pin 5 as an output",
    "node.pin(0)": "no app has used pin 0 as an output",
    "node.pixels('strip')": "number of a pin",
    "node.pixels(4)": "no app has used pin 4 for a NeoPixel",
    "node.display_contains('')": "at least one character",
    "node.display_contains(21)": "must be a string",
    "sim.kill(node), node.get(None)": "a key must be",
    "node.click(0, seconds=0)": "more than 0",
    "node.press(0), node.click('button')": "release it first",
    "node.press(None)": "has no input None",
    "node.set_sensor(0, '1')": "0 or 1",
    "node.board.output('pump')": "number of a pin",
    "node.board.set_chip('ESP32-C3')": "before the simulation runs",
    "setattr(node.board, 'modules', {})": "do not replace `board.modules`",
    "sim.get(None)": "a key must be",
    "sim.node(True)": "there is no node True",
    "sim.run(-1)": "0 or more",
    "sim.run(math.nan)": "0 or more",
    "sim.run('1')": "a number of seconds",
    "sim.run_until(lambda: True, None)": "a number of seconds",
    "sim.set('a', 1, timeout=-1)": "0 or more",
    "sim.chaos(0)": "more than 0",
    "sim.always(lambda: (not each.pin(4) for each in sim.nodes))": "is always true",
    "sim.always(lambda: [not each.pin(4) for each in sim.nodes])": "is always true",
    "sim.run_until(lambda: node.pin)": "is always true",
    "sim.run_until(lambda: [1 - each.pin(4) for each in sim.nodes])": "is always true",
    "sim.run_until(lambda: {each.get('a') for each in sim.nodes})": "is always true",
    "node.display_contains('21')": "no app has written to a display",
    "setattr(node.board, 'chip', 'ESP32-C3')": "has no attribute 'chip'",
    "node.board.i2c.update({'0x76': None})": "is not an I2C address",
    "node.board.modules.update({'machine.Adc': None})": "machine has no Adc",
    "node.files.update({'/a.txt': b''})": "without a leading slash",
    "sim.partition([1], [1])": "only once",
    "sim.always(never)": "remove `async`",
    "sim.run_until(lambda: sim.run(1))": "must not run or change the simulation",
    "sim.partition()": "splits nothing",
    "sim.partition([])": "splits nothing",
    "sim.partition(sim.nodes)": "splits nothing",
    "sim.partition(None)": "there is no node None",
    "sim.cut(node, 1)": "two different nodes",
    "sim.chain()": "still in range",
    "sim.router_on(1.5)": "there is no channel",
    "sim.server_off('http://example.org/')": "no app has tried to reach",
    "sim.server_on('example.org')": "is not off",
    "sim.kill(1), sim.kill(2), sim.set_time('12:00')": "no node is running",
}


async def never():
    return False


@pytest.mark.parametrize("call", MISTAKES)
def test_mistake_raises(app_file, call):
    errors = AttributeError, RuntimeError, SimulationFailure, TypeError, ValueError

    with pytest.raises(errors, match=MISTAKES[call]), Simulation(app_file(PUMP), 2) as sim:
        sim.run(0.25)
        eval(call, {"sim": sim, "node": sim.node(1), "math": math, "never": never})


@pytest.mark.parametrize(
    "name, value",
    [("learners", -1), ("seed", None), ("allow", "OSError"), ("long_timeouts", "no")],
)
def test_invalid_option_raises(app_file, name, value):
    with pytest.raises((TypeError, ValueError), match=name):
        Simulation(app_file(PUMP), **{name: value})


def test_simulation_runs_only_in_its_with_block_whose_end_makes_the_last_checks(app_file):
    sim = Simulation(app_file(PUMP), 2)
    with pytest.raises(RuntimeError, match="`with`"):
        sim.run(1)

    with sim:
        sim.run(0.25)

    with pytest.raises(RuntimeError, match="`with`"):
        sim.run(1)
    with pytest.raises(RuntimeError, match="`with`"):
        sim.partition(1)


def test_nodes_that_are_killed_before_they_boot_stay_off(app_file):
    with Simulation(app_file(PUMP), 3, learners=1) as sim:
        for node in (2, 3, 4):
            sim.kill(node)

        sim.run(1)

        assert [node.alive for node in sim.nodes] == [True, False, False, False]


@pytest.mark.parametrize("node", [1, 2, 3])
def test_click_in_the_first_line_reaches_the_app(app_file, node):
    with Simulation(app_file(PUMP), 3) as sim:
        sim.node(node).click("button", 0.05)

        assert sim.node(node).console_lines == ["pressed"]


def test_always_notices_a_change_of_anything_else_than_pins_and_stores(app_file):
    with pytest.raises(SimulationFailure, match="not always"), Simulation(app_file(PUMP), 1) as sim:
        sim.run(2)
        sim.always(lambda: "pressed" not in sim.node(1).console_lines)
        sim.node(1).click("button")


def test_app_that_its_node_disables_fails_the_test(app_file):
    reason = "was disabled: app.py line 3: a voter must not deep-sleep"

    sim = Simulation(app_file(SLEEPS), 1, allow=Exception)

    with pytest.raises(SimulationFailure, match=reason), sim:
        sim.run(3)


def test_disabled_app_can_be_allowed(app_file):
    with Simulation(app_file(SLEEPS), 1, allow=testing.AppDisabled) as sim:
        sim.run_until(lambda: "a voter must not" in str(sim.node(1).console_lines))


FAILS_TWICE = """
import asyncio, machine
async def clean_up():
    try:
        await asyncio.sleep(9)
    finally:
        1 / 0
async def main(cluster):
    %s
    await asyncio.sleep(0.1)
    raise OSError
"""


@pytest.mark.parametrize(
    "line",
    ["asyncio.create_task(clean_up())", "machine.Timer(0, period=300, callback=lambda _: 1 / 0)"],
)
def test_error_after_an_allowed_one_fails_the_test(app_file, line):
    sim = Simulation(app_file(FAILS_TWICE % line), 1, allow=OSError)

    with pytest.raises(SimulationFailure, match="ZeroDivisionError"), sim:
        sim.run(1)


def test_app_starts_even_if_the_test_lets_no_time_pass(app_file):
    with pytest.raises(SimulationFailure), Simulation(app_file(FAILS_TWICE % "1 / 0"), 1):
        pass


HANDLES_PRESSES = """
import asyncio
from machine import Pin
async def main(cluster):
    await asyncio.sleep(%s)
    Pin(0, Pin.IN, Pin.PULL_UP).irq(lambda _: print("pressed"), Pin.IRQ_FALLING)
"""


def test_click_just_after_a_restart_reaches_the_app(app_file):
    with Simulation(app_file(HANDLES_PRESSES % 0), 1) as sim:
        sim.run(1)
        sim.restart(1)

        sim.node(1).click(0)

        assert sim.node(1).console_lines == ["pressed"]


def test_click_before_the_app_has_created_its_button_raises(app_file):
    with Simulation(app_file(HANDLES_PRESSES % 0.5), 1) as sim:
        with pytest.raises(ValueError, match="no input 0"):
            sim.node(1).click(0)
