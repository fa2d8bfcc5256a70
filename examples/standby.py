"""A sensor with hot standby: one node measures for all, and another takes over if it fails.

The leader measures, and writes the value to the store.
"""

import asyncio
import time

PERIOD_S = 1


def measure():
    """Return a fake temperature, in degrees."""
    return 21 + time.ticks_ms() % 10 / 10


async def main(cluster):
    while True:
        if cluster.leader == cluster.node:
            await cluster.set("temperature", measure())
            await cluster.add("measurements")
        await asyncio.sleep(PERIOD_S)
