"""Apps that are started a second time. Simulated nodes and virtual boards both run them."""

VALVE = 5
LAMP = 18
BUTTON = 4
# The first run fails, and leaves two timers, a pin handler and two outputs behind.
LEAVES_HANDLERS = f"""\
import asyncio, raftnow, time
from machine import Pin, Timer

def close_valve(timer):
    time.sleep_ms(30)
    Pin({VALVE}).off()
    Timer(1, period=100, callback=lambda timer: print("OLD TIMER"))

async def main(cluster):
    if await cluster.cas("has run", None, True):
        Pin({LAMP}, Pin.OUT).on()
        Pin({VALVE}, Pin.OUT).on()
        Pin({BUTTON}, Pin.IN).irq(lambda pin: print("OLD HANDLER"))
        Timer(0, mode=Timer.ONE_SHOT, period=300, callback=close_valve)
        raise raftnow.Unavailable("one outage")
    print("SECOND RUN")
    await asyncio.sleep(1)
    print("DONE")
"""

_ENDS = """\
import asyncio, machine
async def main(cluster):
    print("BEGINS")
    task = asyncio.create_task(asyncio.Event().wait())
    await asyncio.sleep(0.1)
    %s
"""
# Each value holds an app that ends without an ordinary exception, and what its node reports.
ENDINGS = {
    "awaits a cancelled task": (
        _ENDS % "task.cancel(); await task",
        "app.py line 6: CancelledError: `main` has awaited a cancelled task",
    ),
    "soft reset": (_ENDS % "machine.soft_reset()", "app.py has called machine.reset"),
}
