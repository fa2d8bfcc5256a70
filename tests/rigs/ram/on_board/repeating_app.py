"""The app of leaks.py. Each version takes a lock and fails, and then takes the lock and stays.

leaks.py appends the definition of VERSION.
"""

# ruff: noqa: F821
# pyright: reportUndefinedVariable=false
import asyncio

from machine import Pin, Timer

import raftnow

# This fits into the heap once, but not twice. Each handler keeps it alive.
history = [bytes(480) for _ in range(32)]


async def wait() -> None:
    await asyncio.sleep(3600)


async def main(cluster: raftnow.Cluster) -> None:
    Pin(5).irq(lambda pin: history.clear())
    Timer(0, period=1000, callback=lambda timer: history.clear())
    is_first_start = await cluster.get("failed") != VERSION
    async with cluster.lock("pump"):
        key = "failed" if is_first_start else "running"
        await asyncio.wait_for(cluster.set(key, VERSION), 60)
        if is_first_start:
            raise ValueError("version %d fails once" % VERSION)
    # The next push cancels these two tasks.
    asyncio.create_task(wait())
    async for _ in cluster.watch("running"):
        pass
