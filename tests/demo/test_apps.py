"""Apps on simulated nodes: pins, clock, and errors."""

from pathlib import Path

import pytest

from raftnow.firmware.store.kvstore import set_command
from tests.demo.test_world import LEADER_MS, lives

EXAMPLES = Path(__file__).parents[2] / "examples"


def runs(source, nodes=1):
    """Return (a world with a leader whose nodes run the app `source`, its output list)."""
    world, output = lives(nodes)
    assert world.run_until_true(world.leader, LEADER_MS)
    world.own_app = {"app": source.encode()}
    return world, output


def shown(world, kind="lamp", what="level"):
    """Return {node id: the field `what` of its first part of this kind} for powered nodes."""
    return {
        node_id: next((part[what] for part in parts if part["kind"] == kind), None)
        for node_id, parts in world.parts().items()
        if parts is not None
    }


def test_a_button_switches_all_lamps_and_they_stay_on_without_the_leader():
    world, _ = runs((EXAMPLES / "lamp.py").read_text(), 3)
    world.run(500)
    assert shown(world) == {1: 0, 2: 0, 3: 0}
    world.set_input(2, 0, 1)
    world.run(100)
    world.set_input(2, 0, 0)
    world.run(500)
    assert shown(world) == {1: 1, 2: 1, 3: 1}
    leader = world.leader()
    world.kill(leader)
    assert world.run_until_true(world.leader, LEADER_MS) != leader
    world.run(1000)
    assert shown(world) == {node_id: 1 for node_id in (1, 2, 3) if node_id != leader}
    world.start(leader)
    world.run(2000)
    assert shown(world) == {1: 1, 2: 1, 3: 1}


@pytest.mark.parametrize(
    "source, what",
    [
        ("async def main(c):\n  nix", "line 2: NameError: name 'nix' is not defined"),
        ("x = (", "line 1: SyntaxError: '(' was never closed"),
        ("from machine import I2C", "line 1: ImportError: simulated nodes do not have I2C; real"),
        (
            "import network",
            "line 1: ImportError: simulated nodes do not have network; real boards do",
        ),
        ("import requets", "line 1: ImportError: no module named 'requets'"),
        ("from machine import Pin\nPin(34, Pin.OUT)", "line 2: ValueError: pin can only be input"),
        (
            "import asyncio\nasync def f():\n  1/0\nasync def main(c):\n"
            "  task = asyncio.create_task(f())\n  await asyncio.sleep(100)",
            "line 3: ZeroDivisionError: division by zero",
        ),
    ],
)
def test_an_app_that_fails_is_reported_with_its_line_and_restarted(source, what):
    world, output = runs(source)
    world.run(500)
    assert output[0][1].startswith("app.py " + what)
    assert output[1:] == [(1, "app.py restarts in 1 s")]
    world.run(1000)
    assert output[2:] == [output[0], (1, "app.py restarts in 2 s")]
    world.run(1000)
    assert len(output) == 4, "the restart delay grows"


@pytest.mark.parametrize("busy", ["pass", "time.sleep(0.1)"])
def test_an_app_that_blocks_is_stopped_with_its_line(busy):
    source = "import time\nasync def main(c):\n  while True:\n    " + busy
    world, output = runs(source)
    world.run(5000)
    stopped = "blocked this node for a second and was stopped: use await asyncio.sleep"
    assert output == [(1, "app.py line 4 " + stopped)]
    assert world.leader()


def test_app_that_blocks_during_cleanup_is_stopped():
    world, output = runs("""
import asyncio
async def blocks():
    try:
        await asyncio.sleep(100)
    finally:
        while True:
            pass
async def main(cluster):
    asyncio.create_task(blocks())
    await asyncio.sleep(0.1)
    raise ValueError
""")
    world.run(500)
    assert output == [(1, "app.py line 12: ValueError: "), (1, "app.py restarts in 1 s")]


def test_an_app_may_catch_the_errors_of_its_tasks():
    world, output = runs("""
import asyncio
async def fails():
    await asyncio.sleep(0.1)
    raise ValueError
async def main(cluster):
    try:
        await asyncio.gather(fails())
    except ValueError:
        print("caught")
    await asyncio.sleep(100)
""")
    world.run(1000)
    assert output == [(1, "caught")]


def test_an_app_uses_the_simulated_clock():
    world, output = runs("""
import asyncio, time
from machine import Timer
async def main(cluster):
    began = time.ticks_ms()
    Timer(0).init(period=250, callback=lambda timer: print("rings"))
    await asyncio.sleep_ms(600)
    print(time.ticks_diff(time.ticks_ms(), began) // 10)
    Timer(0).deinit()
""")
    world.run(5000)
    assert output == [(1, "rings"), (1, "rings"), (1, "60")]


def test_app_can_use_lamps_buttons_and_sensors():
    world, output = runs("""
import asyncio, dht, ds18x20, neopixel, onewire
from machine import ADC, PWM, Pin
async def main(cluster):
    PWM(Pin(2), freq=440, duty_u16=32768)
    lights = neopixel.NeoPixel(Pin(5), 2)
    lights[1] = 255, 0, 9
    lights.write()
    Pin(0, Pin.IN, Pin.PULL_UP).irq(lambda pin: print("pressed"), Pin.IRQ_FALLING)
    level, air = ADC(Pin(34)), dht.DHT22(Pin(4))
    water = ds18x20.DS18X20(onewire.OneWire(Pin(15)))
    while True:
        water.convert_temp()
        await asyncio.sleep_ms(750)
        air.measure()
        print(level.read_u16(), air.temperature(), water.read_temp(water.scan()[0]))
""")
    world.run(100)
    for pin, value in ((34, 1), (4, 30.5), (15, -3), (0, 1), (0, 0)):
        world.set_input(1, pin, value)
        world.run(20)
    world.run(1600)
    assert [text for _, text in output] == ["pressed", "65535 30.5 21.0", "65535 30.5 -3.0"]
    assert [part["kind"] for part in world.parts()[1]] == [
        *("button", "lamp", "thermometer", "lights", "thermometer", "slider")
    ]
    assert shown(world, "lights", "colours") == {1: [[0, 0, 0], [255, 0, 9]]}
    assert shown(world, "lamp", "hz") == {1: 440}


@pytest.mark.parametrize(
    "name, kinds",
    [
        ("rainbow", ["lights"]),
        ("thermostat", ["lamp", "thermometer", "slider"]),
    ],
)
def test_examples_run(name, kinds):
    world, output = runs((EXAMPLES / (name + ".py")).read_text(), 3)
    world.run(3000)
    world.set_input(1, 34, 1)
    world.set_input(1, 0, 1)
    world.run(2000)
    assert [[part["kind"] for part in parts] for parts in world.parts().values()] == 3 * [kinds]
    assert output == []
    if name == "thermostat":
        assert shown(world) == {1: 1, 2: 1, 3: 1}, "the set-point is 30 degrees, the room has 21"


def test_only_one_quiz_buzzer_sounds_when_all_are_pressed_at_once():
    world, output = runs((EXAMPLES / "buzzer.py").read_text(), 3)
    world.run(500)
    for node_id in (1, 2, 3):
        world.set_input(node_id, 0, 1)
    world.run(500)
    sounding = ["node%d" % node_id for node_id, level in shown(world).items() if level]
    assert sounding == [world.stores()[1]["winner"]] and output == []


def test_greenhouse_nodes_measure_report_and_ventilate():
    world, output = runs((EXAMPLES / "greenhouse.py").read_text(), 3)
    world.run(1000)
    assert output == [(2, "temp/node3 21.0")] and shown(world)[1] == 0
    world.propose(2, set_command("limit", 20.5))
    world.run(500)
    assert shown(world)[1] == 1


def test_wall_switch_works_alone_and_the_others_follow_when_the_quorum_is_back():
    world, output = runs((EXAMPLES / "wall_switch.py").read_text(), 3)
    world.run(500)
    world.partition([1], [2, 3])
    for expected in (1, 0, 1):
        world.set_input(1, 0, 1)
        world.run(50)
        assert shown(world) == {1: expected, 2: 0, 3: 0}
        world.set_input(1, 0, 0)
        world.run(2500)
        assert shown(world)[1] == expected
    world.heal()
    world.run(3000)
    assert shown(world) == {1: 1, 2: 1, 3: 1} and output == []
