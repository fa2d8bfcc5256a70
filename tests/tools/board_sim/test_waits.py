"""Calls that wait in MicroPython's C code block a simulated node for as long."""

import re
import time

import pytest

import raftnow
from raftnow.testing import Simulation
from raftnow.tools.board_sim.app_modules import Modules
from raftnow.tools.board_sim.circuit import Circuit
from raftnow.tools.board_sim.fake_chip import FakeChip, Surroundings
from raftnow.tools.demo.demo import Demo
from tests.support.cli import output_of
from tests.support.dht_app import READS_A_DHT22
from tests.support.harness.marks import nightly_except


@pytest.mark.parametrize(
    ("call", "ms"),
    [
        ("dht.DHT22(pin).measure()", 272),
        ("ds18x20.DS18X20(onewire.OneWire(pin)).scan()", 15),
        ("ds18x20.DS18X20(onewire.OneWire(pin)).convert_temp()", 2),
        ("ds18x20.DS18X20(onewire.OneWire(pin)).read_temp(onewire.ROM)", 13),
        ("neopixel.NeoPixel(pin, 1000)", 0),
        ("neopixel.NeoPixel(pin, 1000).write()", 30),
        ("neopixel.NeoPixel(pin, 1000, bpp=4, timing=0).write()", 80),
        ("machine.UART(1, timeout=500).read()", 500),
        ("uart = machine.UART(1, 10_000); uart.write(bytes(100)); uart.init(9600)", 100),
        ("machine.SoftSPI(40_000_000, sck=2, mosi=4, miso=5).write(bytes(15_000))", 100),
        ("machine.SPI(1, 40_000_000).write(bytes(15_000))", 3),
        ("machine.SoftI2C(22, 21, freq=1_000_000).readfrom(0x3C, 4999)", 90),
        ("machine.time_pulse_us(pin, 1, 30_000)", 30),
        ("print('x' * 100)", 0),
        ("for _ in range(10): print('x' * 100)", 77),
    ],
)
def test_call_blocks_the_node(call, ms):
    source = f"import dht, ds18x20, machine, neopixel, onewire\npin = machine.Pin(4)\n{call}"
    # Unlike these calls, an app's own sleep lets the node run.
    node = Surroundings(sources={"app": source.encode()}, sleep_ms=lambda *_: None)
    chip = FakeChip(bytes(6), Circuit(), node)

    Modules(chip, on_output=lambda line: None).load("app")

    assert round(chip.held_us / 1000) == ms


@pytest.mark.filterwarnings("ignore:.*blocked this node")
def test_dht22_causes_elections_and_its_warning_names_the_cure(app_file):
    with pytest.warns(UserWarning, match="line 3: .*long_timeouts = true"):
        simulation = Simulation(app_file(READS_A_DHT22), allow=raftnow.Error)

    with simulation as sim:
        sim.run_until(lambda: sim.leader)
        leader = sim.leader
        sim.run_until(lambda: sim.leader not in (None, leader), timeout=120)


@pytest.mark.costly
@pytest.mark.filterwarnings("error::UserWarning")
def test_simulation_and_demo_accept_long_timeouts(app_file, simulated_time):
    app = app_file(READS_A_DHT22)

    with Simulation(app, long_timeouts=True) as sim:
        sim.run(seconds=20)
        assert sim.get("entries") == 1
    output = output_of("demo", "--app", app, "--long-timeouts", "--port=0", "--seconds=10")

    assert "leads term 1" in output
    assert not re.search("warning|blocked|term 2", output)


@pytest.mark.slow
@pytest.mark.parametrize("minutes", nightly_except([2], [2, 10]))
def test_with_long_timeouts_three_dht22_cost_neither_the_leader_nor_a_lock(
    simulated_time, tmp_path, minutes
):
    app = {"app": READS_A_DHT22.encode()}
    settings = {"long_timeouts": True}

    with Demo(3, app=app, file=tmp_path / "cluster.toml", settings=settings) as demo:
        time.sleep(10)
        term = max(node.raft.term for node in demo.world.alive())
        for _ in range(minutes):
            time.sleep(60)
            assert "healthy" in output_of("status", on=demo)

        assert {node.raft.term for node in demo.world.alive()} == {term}
        assert output_of("get", "entries", on=demo) == "1\n"
