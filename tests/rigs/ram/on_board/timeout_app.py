"""An app that waits with a timeout inside a lock. It runs beside one that fills the heap."""

import asyncio

import raftnow


async def fill() -> None:
    try:
        print("pump on")
        await asyncio.sleep(3600)
    finally:
        print("pump off")


async def main(cluster: raftnow.Cluster) -> None:
    async with cluster.lock("tank", ttl=60):
        await asyncio.wait_for(fill(), 3600)
