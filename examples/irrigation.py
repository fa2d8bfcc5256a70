"""Water the garden once a day at six, local time, from whichever board is first.

Wire the VALVE pins of all boards so that the valve opens if any of them is high (OR). A board
claims the day before it opens the valve, so a failure can cost a watering, but never doubles one.
"""

import asyncio

from machine import Pin

import raftnow

VALVE = 4
HOUR = 6  # without a quorum or the time at its start, the boards keep trying until its end
WATER_S = 60


async def main(cluster):
    valve = Pin(VALVE, Pin.OUT, value=0)
    has_warned = False
    tried = None
    while True:
        await asyncio.sleep(5)
        now = cluster.localtime()
        if now is None and not has_warned:
            print("the time is unknown, so there is no watering: 'raftnow time set' sets it")
        has_warned = now is None
        if now is None or now[3] != HOUR:
            continue
        today = "%d-%02d-%02d" % now[:3]
        claim = today + " " + cluster.node.name
        try:
            last = await cluster.get("watered")
            if last is None or last < today:  # not !=, because the time can be set back
                tried = claim
                last = claim if await cluster.cas("watered", last, claim) else None
        except (raftnow.Unavailable, raftnow.Indeterminate):
            last = None  # the next `get` shows whether the claim was committed
        if tried == last == claim:
            tried = None
            print("watering on", today)
            try:
                valve.on()
                await asyncio.sleep(WATER_S)
            finally:  # also if the app was replaced or has failed
                valve.off()
