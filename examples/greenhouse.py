"""A greenhouse whose nodes have different jobs: one runs the fan, one reports, the others measure.

The fan runs while the warmest bed is above the key "limit", for example `raftnow set limit 20.5`.
"""

import asyncio

from dht import DHT22
from machine import Pin

FAN, SENSOR = 2, 4
DEFAULT_LIMIT = 28.0  # degrees


async def measure(cluster):
    sensor = DHT22(Pin(SENSOR))
    while True:
        sensor.measure()
        await cluster.set("temp/" + cluster.node.name, sensor.temperature())
        await asyncio.sleep(5)


async def ventilate(cluster):
    fan = Pin(FAN, Pin.OUT)
    try:
        async for _ in cluster.watch():
            limit = await cluster.get("limit", DEFAULT_LIMIT, stale=True)
            beds = await cluster.items("temp/", stale=True)
            fan.value(any(degrees > limit for _, degrees in beds))
    finally:  # the app was replaced or has failed
        fan.off()


async def report(cluster):
    async for key, degrees in cluster.watch(prefix="temp/"):
        print(key, degrees)


async def main(cluster):
    jobs = {"node1": ventilate, "node2": report}
    await jobs.get(cluster.node.name, measure)(cluster)
