"""The warning of a task that never runs, because another one waits without `await`."""

import pytest

from raftnow.testing import Simulation

pytestmark = pytest.mark.filterwarnings("error::UserWarning")

APP = """\
import asyncio, network, socket, time
from machine import Pin, Timer
async def block():
    while True:
        {blocking}
async def main(cluster):
    await cluster.set("goal", 20)
    asyncio.create_task(block())
    {other}
"""
ACCEPTS = "socket.socket().accept()"
SLEEPS = "time.sleep(1)"
POLLS = "while True: await asyncio.sleep(1)"
WATCHES = "async for _ in cluster.watch('goal'): pass"
WAITS_FOR_A_TIMER = (
    "flag = asyncio.ThreadSafeFlag(); Timer(0, period=500, callback=lambda _: flag.set());"
    " await flag.wait()"
)


@pytest.mark.costly(fast_cases=2)
@pytest.mark.parametrize(
    "blocking, other, advice",
    [
        (ACCEPTS, POLLS, "asyncio.start_server"),
        (SLEEPS, WATCHES, "await asyncio.sleep"),
        ("socket.socket(2, 2).recv(1)", "await asyncio.sleep(0)", "non-blocking socket"),
        ("time.sleep_ms(5)", "await cluster.add('runs')", "await asyncio.sleep"),
        ("network.WLAN().isconnected()", "await asyncio.sleep(1)", "await asyncio.sleep"),
        (SLEEPS, WAITS_FOR_A_TIMER, "await asyncio.sleep"),
        (SLEEPS, "await asyncio.wait_for(asyncio.Event().wait(), 1)", "await asyncio.sleep"),
    ],
)
def test_task_that_is_due_for_30_s_gets_one_warning(app_file, blocking, other, advice):
    app = app_file(APP.format(blocking=blocking, other=other))

    with pytest.warns(UserWarning) as issued, Simulation(app, nodes=1) as sim:
        sim.run(1)
        sim.set("goal", 21)
        sim.run(28)
        assert sim.node(1).console_lines == []
        sim.run(6)

    (line,) = sim.node(1).console_lines
    assert [str(each.message) for each in issued] == [line]
    assert line.startswith("app.py line 5: another task has been due for 30 s")
    assert advice in line


@pytest.mark.costly(fast_cases=2)
@pytest.mark.parametrize(
    "blocking, other",
    [
        (ACCEPTS, "pass"),
        ("time.sleep(20); await asyncio.sleep(0)", "while True: await asyncio.sleep(0)"),
        (SLEEPS, "Timer(0, period=500, callback=lambda _: None)"),
        (SLEEPS, "await asyncio.sleep(20)"),
        (SLEEPS, "await asyncio.Event().wait()"),
        (SLEEPS, WATCHES),
    ],
    ids=["single task", "awaits in time", "handler", "due later", "never due", "no change"],
)
def test_app_may_block_while_no_task_is_due_for_30_s(app_file, blocking, other):
    # The first pause lets the other task begin its wait.
    source = APP.replace("block():\n", "block():\n    await asyncio.sleep(1)\n")

    with Simulation(app_file(source.format(blocking=blocking, other=other)), nodes=1) as sim:
        sim.run(45)

    assert sim.node(1).console_lines == []
