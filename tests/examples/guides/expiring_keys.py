"""Tests an app of docs/how-to/expiring-keys.md."""

from raftnow.testing import Simulation


def test_heater_outlasts_neither_a_sensor_nor_a_command():
    with Simulation("rooms.py", nodes=["heater", "kitchen", "shed"]) as sim:
        heater = sim.node("heater")
        sim.node("kitchen").set_sensor(5, 22)
        sim.node("shed").set_sensor(5, 12)
        sim.run_until(lambda: heater.pin(4))
        sim.kill("shed")
        sim.run_until(lambda: not heater.pin(4), timeout=7)

        sim.set("boost", True, ttl=10)
        sim.run(seconds=9)
        assert heater.pin(4)
        sim.run_until(lambda: not heater.pin(4), timeout=3)
