"""Apps on simulated nodes: pins, clock, and errors."""

import pytest

from tests.support.app_worlds import part_values, world_running


@pytest.mark.parametrize(
    "source, what",
    [
        ("async def main(c):\n  nix", "line 2: NameError: name 'nix' is not defined"),
        ("x = (", "line 1: SyntaxError: '(' was never closed"),
        (
            "from machine import I2S\nI2S()",
            "line 2: NotImplementedError: boards have `machine.I2S`",
        ),
        (
            "import network\nnetwork.WLAN().connect('a')",
            "line 2: OSError: Wi-Fi needs memory: write",
        ),
        ("raise IOError", "line 1: NameError: MicroPython has no `IOError`: use `OSError`"),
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
    world, output = world_running(source, for_ms=500)
    _node_id, report = output[0]
    assert report.startswith("app.py " + what)
    assert output[1:] == [(1, "app.py restarts in 1 s")]

    world.run(1000)
    assert output[2:] == [output[0], (1, "app.py restarts in 2 s")]

    world.run(1000)
    assert len(output) == 4, "the restart delay grows"


@pytest.mark.parametrize("busy", ["pass", "time.sleep_us(100_000)"])
def test_an_app_that_blocks_is_stopped_with_its_line_and_restarted(busy, slow_chip):
    source = "import time\nasync def main(c):\n  while True: " + busy
    world, output = world_running(source, for_ms=9000)
    stopped = "blocked this node for too long and was stopped: use await"

    assert output == [(1, "app.py line 3 " + stopped), (1, "app.py restarts in 8 s")]
    assert world.leader()


def test_slow_import_causes_no_warning_as_on_a_board():
    source = "import time\ntime.sleep_us(150_000)\nasync def main(c):\n  time.sleep_us(%d)"
    # The import always blocks for 150 ms, but only blocking in `main` causes a warning.
    for main_us, warnings in ((0, []), (120_000, ["app.py line 4 blocked this node for 120 ms"])):
        world, output = world_running(source % main_us, for_ms=500)
        assert [text.partition(":")[0] for _, text in output] == warnings


def test_app_that_blocks_during_cleanup_is_stopped():
    world, output = world_running("""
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

    world.run(1500)

    assert output == [(1, "app.py line 12: ValueError: "), (1, "app.py restarts in 1 s")]


def test_an_app_uses_the_simulated_clock():
    world, output = world_running("""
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

    # The timer rings twice during the sleep, which the app measures as 60 hundredths of a second.
    assert output == [(1, "rings"), (1, "rings"), (1, "60")]


def test_app_can_use_lamps_buttons_and_sensors():
    world, output = world_running("""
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

    # Move the slider, set both thermometers, and then press and release the button.
    for pin, value in ((34, 1), (4, 30.5), (15, -3), (0, 1), (0, 0)):
        world.nodes[1].operate(pin, value)
        world.run(20)
    world.run(2200)

    # The water sensor began its first measurement before the temperature was set, so it still
    # reports 21.0.
    printed = [text for _, text in output if "blocked" not in text]
    assert printed == ["pressed", "65535 30.5 21.0", "65535 30.5 -3.0"]
    kinds = [part.kind for part in world.nodes[1].parts()]
    assert kinds == ["button", "lamp", "thermometer", "lights", "thermometer", "slider"]
    assert part_values(world, "lights", "colours") == {1: [[0, 0, 0], [255, 0, 9]]}
    assert part_values(world, "lamp", "hz") == {1: 440}


def test_write_to_a_full_file_system_raises_the_error_of_a_board():
    source = """
async def main(cluster):
    try:
        open("big", "wb").write(bytes(2_000_000))
    except OSError as error:
        print("errno", error.errno)
"""

    _, output = world_running(source, for_ms=100)

    assert (1, "errno 28") in output  # 28 is ENOSPC.
