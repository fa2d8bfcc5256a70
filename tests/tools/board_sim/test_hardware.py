"""The user's own simulated hardware, the pins of each chip, and deep sleep."""

import sys
import textwrap
import time
from types import SimpleNamespace

import pytest

from raftnow.client.config.cluster_config import BoardEntry, ClusterConfig
from raftnow.client.connection.link import Link
from raftnow.client.observer.timeline.timeline import Live
from raftnow.client.observer.timeline.watch import Watch
from raftnow.host_ui.presentation.player import Moment
from raftnow.host_ui.presentation.scene import scene_of
from raftnow.testing import AppDisabled, Board, Simulation, SimulationFailure
from raftnow.tools.admin import status
from raftnow.tools.app import chips
from raftnow.tools.board_sim.fakes._models import MODELS, TIMER_WAKE
from raftnow.tools.demo.demo import Demo
from raftnow.tools.demo.live import LiveCluster, example_app
from tests.rigs.common.output import Output
from tests.support.harness.waiting import wait_until

_HEAD = "import asyncio, esp32, machine, time\nfrom machine import Pin\nasync def main(cluster):\n"
# At each boot, a learner prints its reset cause, its wake reason and its RTC memory. The reset
# causes are 1 for power-on, 2 for a reset and 4 for a deep sleep.
_WOKEN = """
if cluster.node.id == 1:
    return
rtc = machine.RTC()
print(machine.reset_cause(), machine.wake_reason(), rtc.memory())
rtc.memory(b"kept")
Pin(5, Pin.OUT, value=1)
pins = [Pin(number, Pin.IN, Pin.%s) for number in (2, 4)]
%s
"""


@pytest.fixture
def simulate(tmp_path):
    """Return a function that creates a Simulation of an app whose `main` has the given body."""

    def start(body, hardware=None, nodes=1, **options):
        (tmp_path / "app.py").write_text(_HEAD + textwrap.indent(textwrap.dedent(body), "    "))
        return Simulation(tmp_path / "app.py", nodes, hardware=hardware, **options)

    return start


@pytest.mark.parametrize(
    "rate", ["period=500", "freq=2", "period=5, tick_hz=10", "period=7, freq=2.0, hard=False"]
)
def test_timer_takes_a_period_in_any_unit_or_a_frequency(simulate, rate):
    """Each rate means 500 ms. As on a board, `freq` overrides `period`."""
    body = f"""
    timer = machine.Timer(0, {rate}, callback=lambda timer: print("expired"))
    await asyncio.sleep_ms(1200)
    timer.deinit()
    print(timer)
    """
    with simulate(body) as sim:
        sim.run(3)

    assert sim.node(1).console_lines == [
        "expired",
        "expired",
        "Timer(0, mode=PERIODIC, period=500)",
    ]


@pytest.mark.parametrize("arguments", ["", "callback=None", "callback=print"])
def test_timer_restarted_without_a_period_does_not_expire(simulate, arguments):
    body = f"""
    timer = machine.Timer(0, period=100, callback=print)
    timer.init({arguments})
    await asyncio.sleep(1)
    print("done")
    """
    with simulate(body) as sim:
        sim.run(3)

    assert sim.node(1).console_lines == ["done"]


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ("period=100, callback=None", "'NoneType' object is not callable"),
        ("period=100, callback=print, hard=True", "hard Timers are not implemented"),
    ],
)
def test_timer_raises_the_errors_of_a_board(simulate, arguments, error):
    body = f"machine.Timer(0, {arguments}); await asyncio.sleep(1)"

    with pytest.raises(SimulationFailure, match=error), simulate(body) as sim:
        sim.run(3)


@pytest.fixture
def output(simulate):
    """Return a function that runs a body of `main` on one node, and returns its output."""

    def run(body, hardware=None):
        with simulate(body, hardware) as sim:
            sim.run(0.5)
            return sim.nodes[0].console_lines

    return run


def on_chip(name):
    return lambda board: board.set_chip(name)


def wire(board):
    """Connect the output pin 5 to the input pin 4."""
    board.drive(4, lambda: board.output(5))


def test_edge_that_the_app_causes_runs_its_handler_at_once(output):
    app = """
    Pin(4, Pin.IN, Pin.PULL_UP).irq(lambda pin: print("fell"), Pin.IRQ_FALLING)
    row = Pin(5, Pin.OPEN_DRAIN, value=1)
    row.off()
    print(Pin(4).value())
    row.on()
    row.init(Pin.OUT, value=0)
    row.init(Pin.IN)
    print(Pin(4).value())
    """
    # `wire` connects `row` to pin 4. That pin falls at `off`, and again at `init` with value 0.
    assert output(app, wire) == ["fell", "0", "fell", "1"]


def test_handlers_do_not_nest_and_at_most_eight_wait(output):
    app = """
    row, calls = Pin(5, Pin.OUT), []
    def handler(pin):
        calls.append(pin)
        if len(calls) == 1:
            for _ in range(20):
                row.toggle()
            print(len(calls))
    Pin(4, Pin.IN).irq(handler)
    row.on()
    await asyncio.sleep(0.1)
    print(len(calls))
    """
    # The handler's first call causes 20 edges. Only 8 of them are queued, and they are handled
    # after that call has returned. This makes 9 calls in all.
    assert output(app, wire) == ["1", "9"]


def test_only_a_change_of_level_interrupts(simulate):
    app = "Pin(0, Pin.IN).irq(lambda pin: print(pin()))\nPin(4, Pin.IN).irq(print)"
    with simulate(app, lambda board: board.drive(4, lambda: board.now_us > 700_000)) as sim:
        sim.run(0.5)
        for _ in range(2):
            sim.nodes[0].press(0)
            sim.run(0.2)

        # Pin 0 is never released, so only its first press causes an interrupt. Pin 4 rises once, at
        # 0.7 s.
        assert sim.nodes[0].console_lines == ["1", "Pin(4)"]


def test_time_pulse_us_measures_an_echo(output):
    def attach(board):
        sent_us = -(10**9)  # So long ago that no echo is pending.

        def echo():
            """Return the echo's level. It rises 400 µs after pin 5 was high, and lasts 5800 µs."""
            nonlocal sent_us
            if board.output(5):
                sent_us = board.now_us
            rises_at_us = sent_us + 400
            return rises_at_us <= board.now_us < rises_at_us + 5800

        board.drive(4, echo)

    app = """
    trigger, echo = Pin(5, Pin.OUT), Pin(4, Pin.IN)
    for timeout_us in 30_000, 1000:
        trigger.on()
        trigger.off()
        print(machine.time_pulse_us(echo, 1, timeout_us))
    print(machine.time_pulse_us(Pin(2, Pin.IN), 1, 1000))
    """

    length, too_long, missing = map(int, output(app, attach))

    assert length == pytest.approx(5800, rel=0.01)
    # The error codes of MicroPython.
    assert too_long == -1
    assert missing == -2


def test_signal_inverts(output):
    app = """
    lamp = machine.Signal(2, Pin.OUT, value=1, invert=True)
    print(lamp(), Pin(2)())
    lamp.off()
    print(lamp(), Pin(2)(), machine.Signal(Pin(0, Pin.IN, Pin.PULL_UP), invert=True).value())
    """
    assert output(app) == ["1 0", "0 1 0"]


def test_rtc_is_set_by_the_app(output):
    """`datetime` takes a weekday as its fourth field, and `init` does not."""
    app = """
    machine.RTC().datetime((2027, 3, 4, 0, 5, 6, 7, 0))
    print(time.gmtime()[:6])
    machine.RTC().init((2028, 3, 4, 5, 6, 7, 0, 0))
    print(time.gmtime()[:6])
    """
    assert output(app) == [
        "(2027, 3, 4, 5, 6, 7)",
        "(2028, 3, 4, 5, 6, 7)",
    ]


def test_missing_i2c_device_raises_enodev_with_advice(output):
    app = """
    import errno
    try:
        machine.I2C(0).readfrom(0x76, 1)
    except OSError as error:
        print(error.args[0] == errno.ENODEV, error)
    """

    [line] = output(app)

    assert line.startswith("True")
    assert "board.i2c[0x76] = device" in line


def test_fakes_differ_between_nodes_and_survive_a_restart(simulate):
    def attach(board):
        # `requests.get` counts up from 10 on node 1, and from 20 on node 2.
        counts = iter(range(10 * board.id, 100))
        board.modules["requests"] = SimpleNamespace(get=lambda: next(counts))
        board.modules["machine.TouchPad"] = lambda: board.name
        board.modules["network.WLAN"] = lambda: board.name

    app = "import network, requests\nprint(requests.get(), machine.TouchPad(), network.WLAN())"
    with simulate(app, attach, nodes=2) as sim:
        sim.run(0.5)
        sim.restart(2)
        sim.run(0.1)
        assert [node.console_lines for node in sim.nodes] == [
            ["10 node1 node1"],
            ["20 node2 node2", "21 node2 node2"],
        ]


def test_slider_drives_an_adc_and_unknown_controls_are_rejected(simulate):
    app = "print(machine.ADC(34).read_u16())"
    with simulate(
        app, lambda board: board.drive(34, board.slider("light", value=0, low=0, high=1))
    ) as sim:
        sim.nodes[0].set_sensor("light", 1)
        sim.run(1)
        assert sim.nodes[0].console_lines == ["65535"]
        for wrong in "dark", 34:
            with pytest.raises(ValueError, match="It has: 'light'"):
                sim.nodes[0].press(wrong)


def test_failing_hardware_fails_the_test(output):
    with pytest.raises(SimulationFailure, match="hardware of node1 raised ZeroDivisionError"):
        output("pass", lambda board: board.drive(4, lambda: 1 / 0))


def test_every_supported_chip_is_simulated():
    assert list(MODELS) == list(chips.MODELS)


@pytest.mark.parametrize(
    "call, has_it, lacks_it, error",
    [
        ("Pin(48, Pin.OUT)", "ESP32-S3", "ESP32", "invalid pin: .*set_chip"),
        ("Pin(22)", "ESP32", "ESP32-S3", "invalid pin"),
        ("Pin(35, Pin.OUT)", "ESP32-S3", "ESP32", "can only be input"),
        ("Pin(6, Pin.OUT)", "ESP32-C3", "ESP32", "pin 6 is wired to the flash"),
        ("Pin(11).init(Pin.IN)", "ESP32-C6", "ESP32", "pin 11 is wired to the flash"),
        ("machine.PWM(Pin(7))", "ESP32-S3", "ESP32", "wired to the flash"),
        ("machine.I2C(0, scl=9, sda=8)", "ESP32-C3", "ESP32", "wired to the flash"),
        ("machine.SPI(1, miso=Pin(7))", "ESP32-C5", "ESP32", "wired to the flash"),
        ("machine.UART(1, rx=6)", "ESP32-S2", "ESP32", "wired to the flash"),
        ("import neopixel; neopixel.NeoPixel(Pin(34), 8)", "ESP32-S2", "ESP32", "only be input"),
        ("import neopixel; neopixel.NeoPixel(Pin(46), 8)", "ESP32-S3", "ESP32-S2", "only be input"),
        ("import onewire; onewire.OneWire(Pin(35))", "ESP32-S3", "ESP32", "only be input"),
        ("import dht; dht.DHT22(Pin(35))", "ESP32-S3", "ESP32", "only be input"),
        ("machine.SoftI2C(Pin(34), Pin(4))", "ESP32-S3", "ESP32", "only be input"),
        ("machine.SoftSPI(sck=Pin(34), mosi=4, miso=5)", "ESP32-S3", "ESP32", "only be input"),
        ("machine.UART(1, tx=34)", "ESP32-S3", "ESP32", "only be input"),
        ("machine.freq(240_000_000)", "ESP32", "ESP32-C3", "frequency must be"),
        ("machine.freq(240_000_000)", "ESP32-C5", "ESP32-C6", "frequency must be"),
        ("machine.ADC(4)", "ESP32-C3", "ESP32", "has no ADC"),
        ("machine.Timer(2)", "ESP32", "ESP32-C6", "invalid Timer"),
        ("esp32.wake_on_ext0(Pin(5), 1)", "ESP32-S2", "ESP32", "not a wake-up pin"),
        ("esp32.wake_on_ext0(Pin(4), 1)", "ESP32", "ESP32-C3", "wake_on_ext0"),
    ],
)
@pytest.mark.filterwarnings("ignore:.*`dht` blocks")
def test_call_fails_only_on_a_chip_that_lacks_the_feature(output, call, has_it, lacks_it, error):
    output(call, on_chip(has_it))  # Must not raise.
    with pytest.raises(SimulationFailure, match=error):
        output(call, on_chip(lacks_it))


@pytest.mark.parametrize("chip", MODELS)
@pytest.mark.parametrize("hz", ["20_000_000", "40_000_000"])
def test_cpu_frequency_that_stops_the_radio_gets_a_warning_and_fails(output, chip, hz):
    output("machine.freq(80_000_000)", on_chip(chip))  # Must not raise.

    with pytest.warns(UserWarning, match="app.py, line 4: the radio needs"):
        with pytest.raises(SimulationFailure, match="the radio needs"):
            output(f"machine.freq({hz})", on_chip(chip))


@pytest.mark.parametrize(
    "call, has_it, lacks_it, warning",
    [
        ("Pin(34, Pin.IN, Pin.PULL_UP)", "ESP32-S3", "ESP32", "pin 34 has no pull-up"),
        ("Pin(39, Pin.IN, Pin.PULL_DOWN)", "ESP32-S2", "ESP32", "pin 39 has no pull-down"),
        ("Pin(46, Pin.IN, Pin.PULL_UP)", "ESP32-S3", "ESP32-S2", "pin 46 has no pull-up"),
        ("Pin(9, Pin.OUT)", "ESP32-C3", "ESP32", "pin 9 is wired to the flash on most boards"),
        ("Pin(12, Pin.OUT)", "ESP32", "ESP32-C3", "pin 12 is wired to the flash on most boards"),
        ("Pin(1, Pin.OUT)", "ESP32-C3", "ESP32", "pin 1 carries the USB link"),
        ("machine.UART(1, rx=3)", "ESP32-S3", "ESP32", "pin 3 carries the USB link"),
        ("machine.UART(0, 9600)", "ESP32-C3", "ESP32", "UART(0) carries the USB link"),
        ("machine.I2C(0)", "ESP32", "ESP32-S2", "pin 19 carries the USB link"),
        ("machine.PWM(20)", "ESP32-C3", "ESP32-S3", "pin 20 carries the USB link"),
    ],
)
def test_doubtful_use_of_a_pin_gets_one_warning(output, call, has_it, lacks_it, warning):
    twice = f"for _ in range(2): {call}"
    assert output(twice, on_chip(has_it)) == []

    with pytest.warns(UserWarning) as issued:
        (line,) = output(twice, on_chip(lacks_it))

    assert f"app.py line 4: on an {lacks_it}, {warning}" in line
    assert [str(each.message) for each in issued] == [line]


@pytest.mark.parametrize(
    "call, warning",
    [
        ("machine.ADC(19)", "pin 19 carries the USB link"),
        ("Pin(4, Pin.OUT, value=0, hold=True)", "pin 4 ignores all writes after `hold=True`"),
        ("machine.PWM(4); Pin(4).off()", "pin 4 ignores its Pin, because a PWM"),
        ("machine.PWM(4).deinit(); Pin(4, value=1)", "pin 4 ignores its Pin, because a PWM"),
    ],
)
def test_use_of_a_pin_that_differs_on_a_board_gets_a_warning(output, call, warning):
    with pytest.warns(UserWarning, match=warning):
        output(call, on_chip("ESP32-S3"))


def test_input_may_be_held(output):
    assert output("Pin(4, Pin.IN, Pin.PULL_UP, hold=True); Pin(4, hold=True)") == []


@pytest.mark.parametrize("clock", ["time.ticks_us", "time.time_ns"])
@pytest.mark.filterwarnings("ignore:.*ticks wrap")
def test_clock_advances_between_any_two_readings(output, clock):
    assert output(f"print({clock}() < {clock}())") == ["True"]


@pytest.mark.parametrize("clock, per_ms", [("time.ticks_us", 1000), ("time.ticks_ms", 1)])
def test_clock_counts_the_time_that_code_takes_and_never_goes_back(output, clock, per_ms):
    body = f"""
    for rounds in (200, 700, 200):
        print({clock}())
        for _ in range(rounds):
            pass
        print({clock}())
        await asyncio.sleep(0)
    """

    readings = [int(line) / per_ms for line in output(body)]

    assert readings == sorted(readings)
    # A line takes 0.01 ms.
    took_ms = [end - began for began, end in zip(readings[::2], readings[1::2], strict=True)]
    assert took_ms == pytest.approx([4, 14, 4], abs=1)


def test_driver_that_polls_a_pulse_measures_it_with_ticks_us(output):
    def attach(board):
        began_us = []

        def echo():
            if board.output(5) and not began_us:
                began_us.append(board.now_us)
            return bool(began_us) and 500 <= board.now_us - began_us[0] < 2500

        board.drive(4, echo)

    body = """
    echo = Pin(4, Pin.IN)
    Pin(5, Pin.OUT).on()
    while not echo.value():
        pass
    began = time.ticks_us()
    while echo.value():
        pass
    print(time.ticks_diff(time.ticks_us(), began))
    """

    (length_us,) = output(body, attach)

    assert int(length_us) == pytest.approx(2000, abs=50)


@pytest.mark.parametrize(
    "chip, pull, call, presses, reason",
    [
        ("ESP32", "PULL_UP", "esp32.wake_on_ext0(pins[0], 0)", [4, 2], 2),
        ("ESP32", "PULL_UP", "pins[0].irq(None, Pin.WAKE_LOW, machine.DEEPSLEEP)", [2], 2),
        ("ESP32", "PULL_DOWN", "esp32.wake_on_ext1(pins, esp32.WAKEUP_ANY_HIGH)", [4], 3),
        ("ESP32", "PULL_UP", "esp32.wake_on_ext1(pins, esp32.WAKEUP_ALL_LOW)", [2, 4], 3),
        ("ESP32-S3", "PULL_UP", "esp32.wake_on_ext1(pins, esp32.WAKEUP_ALL_LOW)", [2], 3),
        ("ESP32-C3", "PULL_UP", "esp32.wake_on_gpio(pins, 0)", [4], 7),
    ],
)
def test_pin_ends_a_deep_sleep(simulate, chip, pull, call, presses, reason):
    app = _WOKEN % (pull, call + "; machine.deepsleep()")
    with simulate(app, on_chip(chip), learners=1) as sim:
        node = sim.nodes[1]

        sim.run_until(lambda: node.asleep)
        # Only the last press wakes the node. Until then, its output on pin 5 is off.
        for pin in presses:
            sim.run(0.1)
            assert node.asleep
            assert not node.pin(5)
            node.press(pin)

        sim.run(0.8)

        # Each boot prints its reset cause (1: power-on, 4: deep sleep), wake reason and RTC memory.
        assert node.console_lines == ["1 0 b''", f"4 {reason} b'kept'"]
        # The pin is still pressed, and its level wakes the chip again without a new edge.
        sim.run_until(lambda: len(node.console_lines) == 3)


def test_timer_ends_a_deep_sleep_and_a_power_cut_erases_the_rtc(simulate):
    sleep = "print(time.time(), time.ticks_ms() // 100); machine.deepsleep(3000)"
    with simulate(_WOKEN % ("PULL_UP", sleep), learners=1) as sim:
        node = sim.nodes[1]
        sim.run_until(lambda: node.asleep)
        awake_s = sim.now

        sim.run(2.9)
        assert node.awake_seconds == pytest.approx(awake_s)

        sim.run_until(lambda: node.alive)
        sim.run_until(lambda: node.asleep)
        assert node.awake_seconds == pytest.approx(sim.now - 3)

        sim.restart(node)
        sim.run(0.05)
        # Each boot prints its reset cause, wake reason and RTC memory, and then the two clocks.
        after_power_on = ["1 0 b''", "0 0"]
        # After the sleep, the RTC has advanced by 3.7 s: 3 s of sleep and 0.7 s of booting. The
        # ticks have restarted, so they show only those 7 tenths of a second.
        after_sleep = ["4 4 b'kept'", f"{int(awake_s + 3.7)} 7"]
        assert node.console_lines == after_power_on + after_sleep + after_power_on


def test_reset_keeps_the_rtc_memory(simulate):
    with simulate(_WOKEN % ("PULL_UP", "machine.reset()"), learners=1) as sim:
        # Each boot prints its reset cause (2: hard reset), wake reason and RTC memory.
        sim.run_until(lambda: "2 0 b'kept'" in sim.nodes[1].console_lines)


def test_deep_sleep_rejects_a_pin_that_cannot_wake_the_chip(simulate):
    app = _WOKEN % ("PULL_UP", "esp32.wake_on_gpio(pins, 0); machine.deepsleep()")
    with simulate(app, learners=1, allow=AppDisabled) as sim:
        sim.run_until(lambda: "gpio pins not supported" in "".join(sim.nodes[1].console_lines))


@pytest.mark.costly
def test_chaos_never_wakes_a_sleeper_except_by_a_power_cut(simulate):
    outputs = []

    for seed in range(4):
        with simulate(_WOKEN % ("PULL_UP", "machine.deepsleep()"), learners=2, seed=seed) as sim:
            sim.run_until(lambda: all(node.asleep for node in sim.nodes[1:]))
            sim.chaos(4)
            assert all(node.alive or node.asleep for node in sim.nodes)
            outputs += [node.console_lines for node in sim.nodes[1:]]

    line_after_power_on = "1 0 b''"
    assert {line for lines in outputs for line in lines} == {line_after_power_on}
    assert any(len(lines) > 1 for lines in outputs), "some sleepers had a power cut"
    assert any(len(lines) == 1 for lines in outputs), "others slept through the chaos"


@pytest.mark.costly
def test_demo_shows_a_sleeping_learner_and_its_controls():
    cluster = ClusterConfig.create("demo", [1])
    output = Output()
    cluster.boards.append(BoardEntry("02", "node", 2, vote=False, may_be_offline=True))
    world = LiveCluster(cluster, 1).world
    world.observers.append(output)
    world.own_app = example_app("sleeper")
    door = Board(world.nodes[2]).button("door", latching=True)

    assert world.run_until_true(lambda: world.nodes[2].is_asleep, 5000)

    for is_open in 1, 0:
        # Press and release the button, which toggles the door.
        for value in 1, 0:
            world.nodes[2].operate(world.nodes[2].parts()[0].pin, value)
        world.run(300)
        assert door() == world.nodes[2].parts()[0].value == is_open

    # Finally, wait for the app's report of a full minute of sleep.
    def last_line():
        _node_id, text = output.lines[-1]
        return text

    assert world.run_until_true(lambda: last_line().startswith("was awake for"), 61_000)
    assert last_line().endswith("slept for 60 s")


def test_view_that_starts_during_a_sleep_shows_the_sleeper(tmp_path, simulated_time):
    file = tmp_path / "cluster.toml"
    with Demo(1, app=example_app("sleeper"), file=file, learners=["battery"]) as demo:
        wait_until(lambda: demo.world.nodes[2].is_asleep)
        with Link.to(demo.cluster) as link:
            live = Live(demo.cluster.name, link.now_ms())
            wait_until(lambda: live.follow(link, link.now_ms()) or 2 in live.model.nodes)

            seen = scene_of(Moment(live.model, link.now_ms())).nodes[2]
            assert (seen.title, seen.word, seen.parts) == ("battery", "asleep", [])


@pytest.mark.costly
def test_status_counts_a_sleeper_as_healthy_unless_it_is_switched_off(tmp_path, simulated_time):
    file = tmp_path / "cluster.toml"
    with Demo(2, app=example_app("sleeper"), file=file, learners=["battery"]) as demo:
        wait_until(lambda: demo.world.nodes[3].is_asleep)
        report = status.collect(demo.cluster, 1)
        # The sleeper is node 3, which has index 2 in the report's list.
        assert (report["state"], report["nodes"][2].role) == (status.HEALTHY, "asleep")

        demo.world.nodes[3].kill()
        report = status.collect(demo.cluster, 1)
        assert (report["state"], report["nodes"][2].role) == (status.DEGRADED, "unreachable")


@pytest.mark.costly
def test_wake_up_that_ends_before_the_handshake_is_not_out_of_range(tmp_path, simulated_time):
    source = b"""\
import machine
async def main(cluster):
    if cluster.node.id != 1:
        machine.deepsleep()
"""
    app = {"a": source}
    with (
        Demo(1, app=app, file=tmp_path / "cluster.toml", learners=["door"]) as demo,
        Watch(demo.cluster) as watching,
    ):
        model = watching.live.model

        def watch(seconds):
            for _ in range(2 * seconds):
                # Poll rarely, so that the node is asleep again before the host can start a
                # handshake.
                time.sleep(0.5)
                watching.poll()

        watch(5)
        demo.world.nodes[2].end_sleep(TIMER_WAKE)
        watch(5)

        assert model.nodes[2].unreachable
        assert [event.text for event in model.events if "range" in event.text] == []


def test_rtc_memory_takes_a_string(output):
    assert output("machine.RTC().memory('é'); print(machine.RTC().memory())") == [r"b'\xc3\xa9'"]


def test_hardware_file_imports_the_files_beside_it(tmp_path, monkeypatch, output):
    monkeypatch.setattr(sys, "path", list(sys.path))
    (tmp_path / "my_wiring.py").write_text("def attach(board):\n    board.drive(4, lambda: 1)\n")
    (tmp_path / "hardware.py").write_text("from my_wiring import attach\n")

    assert output("print(Pin(4, Pin.IN)())", tmp_path / "hardware.py") == ["1"]


async def async_attach(board):
    """This is a user's mistake: the function that attaches hardware must not be async."""


def i2c_device(answer):
    return SimpleNamespace(write=lambda data: None, read=lambda count: answer)


@pytest.mark.parametrize(
    "attach, why",
    [
        (async_attach, "remove `async`"),
        (lambda board: setattr(board, "i2c", {5: i2c_device(b"ab")}), "do not replace `board.i2c`"),
        (
            lambda board: board.i2c.update({"0x05": i2c_device(b"ab")}),
            "'0x05' is not an I2C address",
        ),
        (lambda board: board.i2c.update({0xEC: i2c_device(b"ab")}), "236 is not an I2C address"),
        (lambda board: board.i2c.update({5: i2c_device(2)}), "0x05 must return bytes"),
        (lambda board: board.i2c.update({5: i2c_device(None)}), "0x05 must return bytes"),
        (lambda board: board.drive(4, lambda: "1"), "function of pin 4 must return a number"),
        (lambda board: (board.drive(25, int), board.set_chip("ESP32-C3")), "has no pin 25"),
    ],
)
def test_misused_hardware_is_an_error_that_says_what_to_do(output, attach, why):
    with pytest.raises((TypeError, ValueError, SimulationFailure), match=why):
        output("Pin(4, Pin.IN)(); machine.I2C(0).readfrom(5, 2)", attach)
