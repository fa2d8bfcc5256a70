"""A periodic timer keeps its rate, although a simulated app runs only every 10 ms."""

import pytest

from raftnow.testing import Simulation

APP = """
import asyncio, time
from machine import Timer
calls = 0
def tick(timer):
    global calls
    calls += 1
    {handler}
async def main(cluster):
    timer = Timer(0, {rate}, callback=tick)
    {wait}
    timer.deinit()
    print(calls)
"""


def calls_in_a_second(app_file, rate, wait="await asyncio.sleep(1)", handler=""):
    with Simulation(app_file(APP.format(rate=rate, wait=wait, handler=handler)), 1) as sim:
        sim.run_until(
            lambda: sim.node(1).console_lines and sim.node(1).console_lines[-1].isdecimal()
        )
    return int(sim.node(1).console_lines[-1])


@pytest.mark.parametrize("wait", ["await asyncio.sleep(1)", "time.sleep(1)"])
@pytest.mark.parametrize("rate, hz", [("freq=40", 40), ("freq=400", 400), ("period=1", 1000)])
def test_timer_keeps_its_rate(app_file, rate, hz, wait):
    assert calls_in_a_second(app_file, rate, wait) == pytest.approx(hz, rel=0.03)


def test_timer_that_stops_itself_gets_no_further_call(app_file):
    assert calls_in_a_second(app_file, "period=1", handler="if calls == 13: timer.deinit()") == 13


def test_handler_that_is_slower_than_its_timer_builds_up_no_backlog(app_file):
    assert calls_in_a_second(app_file, "period=1", handler="time.sleep_us(3000)") <= 340


def test_timer_that_is_too_fast_to_simulate_gets_a_warning(app_file):
    with pytest.warns(UserWarning, match="at most 1000 times a second"):
        calls_in_a_second(app_file, "freq=8000")
