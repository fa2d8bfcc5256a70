"""A sensor with hot standby: one node measures for all, and another takes over if it fails.

The leader measures and writes the value to the store. The other nodes print a warning if the value
is stale.
"""

import asyncio
import time

VALUE, COUNT = "0", "1"  # keys in the store
PERIOD_S = 1
OLD_MS = 5000


def measure():
    """Return a fake temperature, in hundredths of a degree."""
    return 2100 + time.ticks_ms() % 100


async def main(cluster):
    changed_ms = time.ticks_ms()

    def note(key, value):
        nonlocal changed_ms
        if key == COUNT:
            changed_ms = time.ticks_ms()

    cluster.on_change(note)
    while True:
        if cluster.is_leader:
            if await cluster.set(VALUE, measure()):
                await cluster.add(COUNT, 1)
        elif time.ticks_diff(time.ticks_ms(), changed_ms) > OLD_MS:
            print("no node measures")
        await asyncio.sleep(PERIOD_S)
