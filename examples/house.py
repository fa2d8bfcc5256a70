"""A simulated house: each node heats its room to a common target, and reports its temperature.

To start, set the key "goal", for example to 21. After a restart, a node resumes from its room's
temperature in the store.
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
            # Simulate a heater and a sensor: change by one degree per period.
            now = COLD + cluster.me % 3 if degrees is None else degrees
            now += (min(goal, WARMEST) > now) - (goal < now)
            if now != degrees:
                await cluster.set(room, now)
        await asyncio.sleep(PERIOD_S)
