"""A simulated house: each node heats its room to a common target, and reports its temperature.

To start, set the key "goal", for example to 21. After a restart, a node resumes from its room's
temperature in the store.
"""

import asyncio

PERIOD_S = 2
COLD = 17  # degrees


async def main(cluster):
    room = "room %d" % cluster.node.id
    while True:
        goal = await cluster.get("goal", stale=True)
        degrees = await cluster.get(room, COLD + cluster.node.id % 3, stale=True)
        if goal is not None and goal != degrees:
            # Simulate a heater and a sensor: change by at most one degree per period.
            await cluster.set(room, min(max(goal, degrees - 1), degrees + 1))
        await asyncio.sleep(PERIOD_S)
