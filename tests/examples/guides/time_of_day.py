"""Tests an app of docs/how-to/time-of-day.md."""

from types import SimpleNamespace

from raftnow.testing import Simulation


def test_clock_chip_sets_the_time():
    registers = bytes.fromhex("00001601010626").ljust(16, b"\0")  # 2026-06-01 16:00:00
    with Simulation("clock_chip.py", nodes=1) as sim:
        sim.nodes[0].board.i2c[0x68] = SimpleNamespace(write=len, read=lambda count: registers)
        sim.run(seconds=11)
        assert sim.nodes[0].time() == 1780329600
