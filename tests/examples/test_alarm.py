"""The home alarm, with its real driver, a keypad on interrupts and a door sensor that sleeps."""

import pytest

from raftnow.client.paths import ROOT
from raftnow.testing import Simulation
from raftnow.tools.app import packing
from tests.rigs.downloads import libraries

HARDWARE = ROOT / "examples" / "host" / "alarm_hardware.py"
NODES = ["panel", "siren", "kitchen"]
HORN = 4


@pytest.mark.needs("libraries")
@pytest.mark.parametrize("seed", range(2))
@pytest.mark.costly
def test_siren_sounds_only_for_an_intruder_or_a_fire(tmp_path, seed):
    app = libraries.copy_example("alarm", tmp_path)
    with Simulation(app, NODES, learners=["door"], hardware=HARDWARE, seed=seed) as sim:
        panel, siren, kitchen, door = sim.nodes

        def enter(keys):
            for key in keys:
                panel.click(key)
                sim.run(0.1)

        # From here on, the test fails if the horn is on while `may_sound` is False.
        may_sound = False
        sim.always(lambda: may_sound or not siren.pin(HORN))

        # While the alarm is not armed, the door may open. Its contact is a button called "open".
        for operate, state in (door.press, "open"), (door.release, "shut"):
            operate("open")
            sim.run_until(lambda state=state: sim.get("door") == state and door.asleep)
        # To arm the alarm, type the passcode and then *.
        enter("1234*")
        sim.chaos(2)
        assert sim.get("state") == "armed"

        may_sound = True
        # An intruder opens the door.
        door.press("open")
        sim.chaos(2)
        sim.run_until(lambda: siren.pin(HORN), timeout=15)

        # The panel may still be booting.
        sim.run(1)
        # To disarm it, type the passcode and then #. An extra digit makes the passcode wrong.
        enter("01234#")
        assert sim.get("state") == "intruder"

        enter("1234#")
        sim.run_until(lambda: not siren.pin(HORN))

        may_sound = False
        # The threshold for a fire is 50 degrees.
        kitchen.set_sensor("celsius", 49)
        sim.run(1.5)
        may_sound = True
        kitchen.set_sensor("celsius", 51)
        sim.run_until(lambda: siren.pin(HORN))


@pytest.mark.needs("libraries")
@pytest.mark.costly
def test_fire_sensor_with_a_broken_wire_sounds_the_siren_but_a_glitch_does_not(tmp_path):
    app = libraries.copy_example("alarm", tmp_path)
    with Simulation(app, NODES, hardware=HARDWARE) as sim:
        _, siren, kitchen = sim.nodes
        bus = kitchen.board.i2c
        sensor = dict(bus)
        sim.run_until(lambda: sim.get("fire") is False)
        is_broken = False
        sim.always(lambda: is_broken or not siren.pin(HORN))

        bus.clear()
        sim.run(2)
        bus.update(sensor)
        sim.run(2)

        is_broken = True
        bus.clear()
        sim.run_until(lambda: siren.pin(HORN), timeout=10)

        bus.update(sensor)
        sim.run_until(lambda: not siren.pin(HORN))


@pytest.mark.needs("libraries")
@pytest.mark.costly
def test_closing_the_door_raises_no_alarm_if_an_app_was_pushed_while_it_stood_open(tmp_path):
    """The door's node then runs the old app and the new one after the same wake-up."""
    app = libraries.copy_example("alarm", tmp_path)
    with Simulation(app, NODES, learners=["door"], hardware=HARDWARE) as sim:
        door = sim.node("door")
        door.press("open")
        sim.run_until(lambda: sim.get("door") == "open" and door.asleep)
        source = app / "alarm.py"
        source.write_text(source.read_text() + "print('new app')\n")
        sim._world.admin.push(packing.load(app, is_source=True).bundle)
        sim.run(5)
        sim.set("state", "armed")

        door.release("open")
        sim.run_until(lambda: "new app" in door.console_lines and door.asleep, timeout=30)

        assert sim.get("state") == "armed"
