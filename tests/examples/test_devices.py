"""Each recipe of docs/how-to/one-active-controller.md, on a model of its device.

A pin is not a device: a valve takes time to close, and a servo stays where it is.
"""

import re
from textwrap import indent
from typing import NamedTuple

import pytest

from raftnow.client.paths import ROOT
from raftnow.testing import Simulation, SimulationFailure
from raftnow.tools.app import packing

GUIDE = ROOT / "docs" / "how-to" / "one-active-controller.md"
ADDRESS = 0x20
APP = """\
import asyncio, time
from machine import I2C, PWM, Pin, Signal
import raftnow
SHUT, OPEN = 3277, 6554
async def main(cluster):
    print("version {version}")
{start}
    while True:
        try:
            async with cluster.lock("pump"):
{body}
            await asyncio.sleep(0.3)  # A standby gets its turn.
        except raftnow.LockLost:
            pass
"""


class Relay:
    def __init__(self, board):
        self.board = board

    def is_on(self, now_s):
        return self.board.output(4) == 1


class ActiveLowRelay(Relay):
    def is_on(self, now_s):
        return self.board.output(26) == 0


class Motor(Relay):
    def is_on(self, now_s):
        return bool(self.board.output(4))


class ActiveLowMotor(Relay):
    def is_on(self, now_s):
        return self.board.output(26) not in (None, 1)


class SlowValve(Relay):
    """It takes 0.8 s to close, which is longer than the margin of a lost lock."""

    shut_s = 0

    def is_on(self, now_s):
        if self.board.output(4):
            self.shut_s = now_s + 0.8
        return now_s < self.shut_s


class PulsedDriver(Relay):
    """A monostable, whose relay is on until the pin has not changed for 0.3 s."""

    level = False
    off_s = 0

    def is_on(self, now_s):
        if bool(self.board.output(4)) != self.level:
            self.level = not self.level
            self.off_s = now_s + 0.3
        return now_s < self.off_s


class Servo(Relay):
    """It travels for 0.4 s, and only while it gets pulses."""

    position = 0
    seen_s = 0

    def is_on(self, now_s):
        if duty := self.board.output(4):
            travel = (now_s - self.seen_s) / 0.4
            self.position = min(1, max(0, self.position + (travel if duty > 0.075 else -travel)))
        self.seen_s = now_s
        return self.position > 0


class LatchingRelay(Relay):
    """A pulse at pin 4 sets it, and one at pin 5 resets it."""

    is_set = False

    def is_on(self, now_s):
        self.is_set = bool(self.board.output(4) or (self.is_set and not self.board.output(5)))
        return self.is_set


class Expander:
    """A port expander on I2C, which keeps its outputs."""

    def __init__(self, board):
        self.outputs = 0
        board.i2c[ADDRESS] = self

    def write(self, data):
        self.outputs = data[0] if data else self.outputs

    def is_on(self, now_s):
        return self.outputs != 0


class Recipe(NamedTuple):
    device: type
    start: str  # the beginning of `main`
    body: str  # that of the lock


def declare(pin):
    return f'pump = cluster.output({pin}, lock="pump")'


def until_finally(on, off):
    return f"try:\n    {on}\n    await asyncio.sleep(1.5)\nfinally:\n    {off}"


PIN = declare("Pin(4, Pin.OUT, value=0)")
RUN = "pump.on()\nawait asyncio.sleep(1.5)"
DIM = "pump.value(30000)\nawait asyncio.sleep(1.5)"
WAIT = "await asyncio.sleep(1)\n"
TOGGLE = "for _ in range(30):\n    pump.value(not pump.value())\n    await asyncio.sleep(0.05)"
PULSE = "def pulse(pin): Pin(pin, Pin.OUT).on(); time.sleep_ms(15); Pin(pin).off()\n"
DRIVER = """\
class Motor:
    def __init__(self, pin): self.pwm = PWM(Pin(pin), freq=1000, duty_u16=0)
    def speed(self, percent): self.pwm.duty_u16(655 * percent)
"""
DRIVE = "motor.speed(60)\nawait asyncio.sleep(1.5)"
WRITE = f"bus.writeto({ADDRESS}, bytes([%d]))"
RECIPES = {
    "relay": Recipe(Relay, PIN, RUN),
    "active-low relay": Recipe(
        ActiveLowRelay, declare("Signal(26, Pin.OUT, value=0, invert=True)"), RUN
    ),
    "motor": Recipe(Motor, declare("PWM(4, freq=1000, duty_u16=0)"), DIM),
    "active-low motor": Recipe(
        ActiveLowMotor, declare("PWM(26, freq=1000, duty_u16=0, invert=True)"), DIM
    ),
    "driver with its own PWM": Recipe(
        Motor, DRIVER + "motor = Motor(4)\n" + declare("motor.pwm"), DRIVE
    ),
    "slow valve": Recipe(SlowValve, PIN, WAIT + RUN),
    "pulsed driver": Recipe(PulsedDriver, PIN, "await asyncio.sleep(0.5)\n" + TOGGLE),
    "servo": Recipe(
        Servo,
        "servo = PWM(4, freq=50, duty_u16=SHUT)",
        WAIT + until_finally("servo.duty_u16(OPEN)", "servo.duty_u16(SHUT)"),
    ),
    "latching relay": Recipe(
        LatchingRelay, PULSE + "pulse(5)", WAIT + until_finally("pulse(4)", "pulse(5)")
    ),
    "device on a bus": Recipe(
        Expander, f"bus = I2C(0)\n{WRITE % 0}", until_finally(WRITE % 1, WRITE % 0)
    ),
}
# What the guide warns against.
MISTAKES = {
    "pulsed driver without a wait": Recipe(PulsedDriver, PIN, TOGGLE),
    "slow valve without a wait": Recipe(SlowValve, PIN, RUN),
    "declared pin under a driver's PWM": Recipe(Motor, DRIVER + PIN + "\nmotor = Motor(4)", DRIVE),
    "declared servo": Recipe(
        Servo,
        declare("PWM(4, freq=50, duty_u16=0)"),
        WAIT + until_finally("pump.value(OPEN)", "pump.value(SHUT)"),
    ),
    "deinit of an inverted PWM": Recipe(
        ActiveLowMotor,
        "pwm = PWM(26, freq=1000, duty_u16=0, invert=True)\n" + declare("pwm"),
        until_finally("pump.value(30000)", "pwm.deinit()"),
    ),
}


class House:
    """Three nodes, each with its own device. At most one of those may be on."""

    def __init__(self, recipe, app_file, seed=1):
        self._recipe = recipe
        self._app_file = app_file
        self.sim = Simulation(self._write_app(1), seed=seed)
        self._devices = {node: recipe.device(node.board) for node in self.sim.nodes}
        self.sim.always(lambda: len(self.active()) <= 1)

    def _write_app(self, version):
        start, body = indent(self._recipe.start, 4 * " "), indent(self._recipe.body, 16 * " ")
        return self._app_file(APP.format(version=version, start=start, body=body))

    def active(self):
        return [node for node, device in self._devices.items() if device.is_on(self.sim.now)]

    def next_active(self, other_than=None):
        self.sim.run_until(lambda: set(self.active()) - {other_than})
        return self.active()[0]

    def release_lose_and_push(self):
        self.next_active(other_than=self.next_active())

        loser = self.next_active()
        self.sim.partition([loser])
        self.next_active(other_than=loser)
        self.sim.heal()

        self.sim._world.admin.push(packing.load(self._write_app(2), is_source=True).bundle)
        self.sim.run_until(
            lambda: all("version 2" in node.console_lines for node in self.sim.nodes)
        )
        self.next_active(other_than=self.next_active())


@pytest.mark.parametrize("seed", range(2))
@pytest.mark.parametrize("name", RECIPES)
@pytest.mark.costly
def test_one_device_is_on_through_a_release_a_loss_and_a_push(name, seed, app_file):
    house = House(RECIPES[name], app_file, seed)

    with house.sim:
        house.release_lose_and_push()


@pytest.mark.parametrize("name", MISTAKES)
@pytest.mark.costly
def test_mistake_that_the_guide_names_leaves_two_devices_on(name, app_file):
    house = House(MISTAKES[name], app_file)

    with pytest.raises(SimulationFailure, match="is not always true"), house.sim:
        house.release_lose_and_push()


@pytest.mark.costly
def test_pin_that_is_declared_under_a_drivers_pwm_gets_a_warning_even_without_a_fault(app_file):
    house = House(MISTAKES["declared pin under a driver's PWM"], app_file)

    with pytest.warns(UserWarning, match="because a PWM has taken it"), house.sim:
        house.next_active()


@pytest.mark.parametrize("name", ["servo", "latching relay", "device on a bus"])
@pytest.mark.costly
def test_dead_board_cannot_close_a_device_that_latches(name, app_file):
    house = House(RECIPES[name], app_file)

    with pytest.raises(SimulationFailure, match="is not always true"), house.sim:
        dead = house.next_active()
        house.sim.kill(dead)
        house.next_active(other_than=dead)


@pytest.mark.parametrize("name", ["servo", "latching relay", "device on a bus"])
@pytest.mark.costly
def test_board_that_restarts_closes_its_device_that_latches(name, app_file):
    house = House(RECIPES[name], app_file)

    with house.sim:
        revived = house.next_active()
        house.sim.run(0.5)
        for node in house.sim.nodes:
            house.sim.kill(node)
        house.sim.restart(revived)  # Alone, it gets no lock.

        house.sim.run_until(lambda: not house.active())


def test_recipes_have_the_code_of_the_guide():
    table = GUIDE.read_text().partition("| device |")[2].partition("\n\n")[0]
    tested = "\n".join(recipe.start + recipe.body for recipe in RECIPES.values())

    calls = [code for code in re.findall(r"`([^`]*)`", table) if "(" in code]

    assert len(calls) >= 5
    assert [call for call in calls if call not in tested] == []
