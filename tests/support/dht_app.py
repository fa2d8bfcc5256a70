"""An app whose sensor blocks each node every 2 s, while one of the nodes holds a lock."""

READS_A_DHT22 = """
import asyncio
from dht import DHT22
from machine import Pin

async def hold(cluster):
    async with cluster.lock("pump"):
        await cluster.add("entries")
        await asyncio.Event().wait()

async def main(cluster):
    asyncio.create_task(hold(cluster))
    sensor = DHT22(Pin(5))
    await asyncio.sleep(0.7 * cluster.node.id)  # Boards are not plugged in at the same instant.
    while True:
        sensor.measure()
        await cluster.set("temp/" + cluster.node.name, sensor.temperature())
        await asyncio.sleep(2)
"""
