"""The app of leaks.py. Each version takes a lock and fails, and then takes the lock and stays.

leaks.py appends the definition of VERSION.
"""

# ruff: noqa: F821
# pyright: reportUndefinedVariable=false
import asyncio

import raftnow


async def wait() -> None:
    await asyncio.sleep(3600)


async def main(cluster: raftnow.Cluster) -> None:
    is_first_start = await cluster.get("failed") != VERSION
    async with cluster.lock("pump"):
        await cluster.set("failed" if is_first_start else "running", VERSION)
        if is_first_start:
            raise ValueError("version %d fails once" % VERSION)
    # The next push cancels these two tasks.
    asyncio.create_task(wait())
    async for _ in cluster.watch("running"):
        pass
