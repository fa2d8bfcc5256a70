"""Tests an app of docs/how-to/count-events.md."""

from raftnow.testing import Simulation


def test_each_press_rings_once_despite_a_partition():
    with Simulation("doorbell", nodes=["door", "hall", "attic"]) as sim:
        sim.run(1)
        sim.partition("door")
        for _ in range(3):
            sim.node("door").click(0)
            sim.run(1.5)
        sim.heal()
        sim.run(6)
        sim.restart("hall")  # A power cut repeats nothing.
        sim.run(2)
        assert sim.get("presses") == 3
        assert sim.node("hall").console_lines.count("ding dong") == 3
