"""An output that is declared with `cluster.output` is off whenever its node is outside the lock."""

from textwrap import indent

import pytest

from raftnow.firmware.api.output import STAYS_OFF
from raftnow.testing import Simulation, SimulationFailure
from raftnow.tools.board_sim.fake_chip import Reset

APP = """\
import asyncio, machine
from machine import PWM, Pin, Signal

async def main(cluster):
    pump = cluster.output(%s, lock="pump")
%s
"""
PIN = "Pin(4, Pin.OUT, value=1)"
# Each kind of output, which is on at first, with the level at which it is off.
KINDS = {
    PIN: 0,
    "Signal(4, Pin.OUT, value=1, invert=True)": 1,
    "PWM(4)": 0,
    "PWM(4, invert=True)": 1,
}


@pytest.fixture
def simulate(tmp_path):
    """Return a function that simulates an app which declares `pin` as `pump`, and runs `code`."""

    def simulate(code, pin=PIN, nodes=1, **options):
        app = tmp_path / "app.py"
        app.write_text(APP % (pin, indent(code, 4 * " ")))
        return Simulation(app, nodes, **options)

    return simulate


@pytest.mark.parametrize("pin, off", KINDS.items())
def test_output_is_on_only_inside_its_lock_and_says_so_once(simulate, pin, off):
    code = """\
async def try_it():
    pump.on()
    await asyncio.sleep(1)
await try_it()
async with cluster.lock("other"):
    await try_it()
async with cluster.lock("pump"):
    await try_it()
await try_it()"""
    with simulate(code, pin) as sim:
        [node] = sim.nodes
        levels = []
        for second in range(4):
            sim.run(second + 0.7 - sim.now)
            levels.append(node.board.output(4))

    assert levels == [off, off, 1 - off, off]
    assert node.console_lines == [STAYS_OFF + "'pump'"]


@pytest.mark.parametrize(
    "pin, levels, expected",
    [(PIN, (7, None, True), ["1", "0", "1", "0"]), ("PWM(4)", (300,), ["300", "0"])],
)
def test_value_sets_and_returns_the_level_as_its_pin_does(simulate, pin, levels, expected):
    code = f"""\
async with cluster.lock("pump"):
    for level in {levels}:
        pump.value(level)
        print(pump())
    pump.off()
    print(pump.value())"""
    with simulate(code, pin) as sim:
        sim.run(1)

    assert sim.nodes[0].console_lines == expected


def test_lost_lock_switches_off_before_the_body_learns_of_it(simulate):
    code = """\
async with cluster.lock("pump"):
    try:
        pump.on()
        await asyncio.sleep(60)
    finally:
        pump.on()
        print("level", pump.value())"""
    with simulate(code, nodes=2, allow=Exception) as sim:
        sim.run(2)
        [holder] = [node for node in sim.nodes if node.pin(4)]

        sim.partition(holder)
        sim.run(2)

    assert "level 0" in holder.console_lines


def test_output_is_driven_to_off_before_force_releases_it(simulate):
    levels = []

    def attach(board):
        board.drive(13, lambda: levels.append(board.output(4)))

    code = "await cluster.lock('pump').__aenter__()\npump.on()"
    with simulate(code, hardware=attach, allow=Reset) as sim:
        sim.run_until(lambda: "is forcibly restarted" in sim.nodes[0].console_lines)

    assert [level for level in levels if level is not None][-2:] == [1, 0]


def test_holder_that_loses_power_writes_no_pin(simulate):
    levels = []

    def attach(board):
        board.drive(13, lambda: levels.append(board.output(4)))

    code = "async with cluster.lock('pump'):\n    pump.on()\n    await asyncio.sleep(60)"
    with simulate(code, hardware=attach) as sim:
        sim.run(1)
        levels.clear()

        sim.kill(1)
        sim.run(0.1)

    assert set(levels) == {None}


def test_lock_is_left_even_if_its_pwm_has_been_ended(simulate):
    code = "async with cluster.lock('pump'):\n    pwm.deinit()\nprint('left')"
    with simulate(code, "(pwm := PWM(4))") as sim:
        sim.run_until(lambda: "left" in sim.nodes[0].console_lines)


@pytest.mark.parametrize(
    "code, advice",
    [
        ("cluster.output(5, lock='pump')", "must be a Pin, Signal or PWM"),
        ("cluster.output(type('Pin', (), {})(), lock='pump')", "declare its enable pin"),
        ("cluster.output(type('Signal', (Signal,), {})(5), lock='a')", "declare its enable pin"),
        ("cluster.output(PWM(5, 9), lock='pump')", "below 10 Hz"),
        ("cluster.output(Pin(5), lock=cluster.lock('pump'))", "must be a string"),
        ("async with cluster.lock('a'): cluster.output(Pin(5), lock='a')", "not inside its lock"),
    ],
)
def test_unsuitable_declaration_is_rejected(simulate, code, advice):
    with pytest.raises(SimulationFailure, match=advice), simulate(code) as sim:
        sim.run(1)


@pytest.mark.parametrize("pin", KINDS)
def test_simulation_warns_of_a_pin_that_is_declared_twice(simulate, pin):
    with pytest.warns(UserWarning, match="line 6: pin 4 is declared again"):
        with simulate(f"cluster.output({pin}, lock='pump')") as sim:
            sim.run(1)


def test_simulation_warns_of_a_misspelt_lock(simulate):
    with pytest.warns(UserWarning, match="asked for its lock 'pump'.* asked for: 'pmup'"):
        with simulate("async with cluster.lock('pmup'): pump.on()") as sim:
            sim.run(1)


@pytest.mark.filterwarnings("error")
def test_another_run_and_another_nodes_lock_cause_no_warning(simulate):
    code = "pump.on()\nif cluster.node.id == 2:\n    async with cluster.lock('pump'): pass\n1 / 0"
    with simulate(code, nodes=2, allow=ZeroDivisionError) as sim:
        sim.run(2)


PLAIN_PIN = """\
import raftnow
valve = Pin(5, Pin.OUT, value={first})
async def open_it(): valve.on()
async def hold_low():
    try: valve.off(); await asyncio.sleep(60)
    finally: valve.on()
try:
    async with cluster.lock("pump"):
        pump.on()
        {body}
        await asyncio.sleep(60)
except raftnow.LockLost:
    print("lost")
    {after}
await asyncio.sleep(60)"""


@pytest.mark.costly(fast_cases=1)
@pytest.mark.parametrize(
    "first, body, after, warns",
    [
        (0, "valve.on()", "pass", True),
        (0, "await asyncio.wait_for(open_it(), 1)", "pass", True),
        (0, "valve.on()", "await asyncio.sleep(0.5); valve.off()", False),
        (1, "valve.off(); valve.on()", "pass", False),  # It is active low.
        (0, "await hold_low()", "pass", False),
        (0, "machine.Timer(0, period=50, callback=lambda _: valve.on())", "pass", False),
    ],
)
def test_simulation_warns_of_a_plain_pin_that_a_lost_lock_leaves_on(
    simulate, recwarn, first, body, after, warns
):
    with simulate(PLAIN_PIN.format(first=first, body=body, after=after), nodes=3) as sim:
        sim.run_until(lambda: any(node.pin(4) for node in sim.nodes))
        sim.run(0.2)
        [holder] = [node for node in sim.nodes if node.pin(4)]
        sim.partition(holder)
        sim.run_until(lambda: "lost" in holder.console_lines)
        sim.run(1.1)

    texts = [str(each.message) for each in recwarn if each.category is UserWarning]
    assert len(texts) == warns
    assert all("pin 5 is still on" in text and "`cluster.output`" in text for text in texts)
