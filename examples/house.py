"""A house of rooms: each board heats its room to the same temperature, and shows how warm it is.

Set the key "goal" to start, for example to 21. A node that was off continues with the
temperature of its room in the store.
"""

import asyncio

from raftnow.raft.message import STALE

GOAL = "goal"
PERIOD_S = 2
COLD, WARMEST = 17, 30  # degrees


async def main(cluster):
    room = "room %d" % cluster.me
    while True:
        goal = await cluster.get(GOAL, STALE)
        degrees = await cluster.get(room, STALE)
        if isinstance(goal, int):
            # Instead of a heater and a sensor: one degree in each period.
            now = COLD + cluster.me % 3 if degrees is None else degrees
            now += (min(goal, WARMEST) > now) - (goal < now)
            if now != degrees:
                await cluster.set(room, now)
        await asyncio.sleep(PERIOD_S)
