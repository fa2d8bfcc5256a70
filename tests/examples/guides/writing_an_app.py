"""Tests an app of docs/tutorial/writing-an-app.md."""

from raftnow.testing import Simulation


def test_fan_stops_without_thermometers():
    with Simulation("fan.py", nodes=["fan", "east", "west"]) as sim:
        for name in "east", "west":
            sim.node(name).set_sensor(5, 30)
        sim.run_until(lambda: sim.node("fan").pin(4))
        sim.kill("east")
        sim.kill("west")
        sim.run_until(lambda: not sim.node("fan").pin(4))
