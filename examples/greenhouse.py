"""A greenhouse whose nodes have different jobs: one runs the fan, one reports, the others measure.

The fan runs while the warmest bed is above the key "limit", for example `raftnow set limit 20.5`.
Name a board with `raftnow flash --name fan`. In the demo, use `--nodes fan,display,east,west`.
"""

import asyncio

from ds18x20 import DS18X20
from machine import Pin
from onewire import OneWire

FAN = 2
SENSOR = 4
DEFAULT_LIMIT = 28.0  # degrees


async def measure(cluster):
    sensor = DS18X20(OneWire(Pin(SENSOR)))
    rom = sensor.scan()[0]
    while True:
        sensor.convert_temp()
        await asyncio.sleep(1)  # the sensor needs 0.75 s
        degrees = round(sensor.read_temp(rom), 1)
        # The key disappears if a failing sensor makes the app restart.
        await cluster.set("temp/" + cluster.node.name, degrees, ephemeral=True)
        await asyncio.sleep(4)


async def ventilate(cluster):
    fan = Pin(FAN, Pin.OUT, value=0)
    try:
        while True:
            limit = await cluster.get("limit", DEFAULT_LIMIT, stale=True)
            beds = dict(await cluster.items("temp/", stale=True))
            names = [node.name for node in cluster.nodes if node.online]  # ignore dead nodes
            fan.value(any(beds.get("temp/" + name, limit) > limit for name in names))
            await asyncio.sleep(0.5)
    finally:  # the app was replaced or has failed
        fan.off()


async def report(cluster):
    async for key, degrees in cluster.watch(prefix="temp/"):
        print(key, degrees)


async def main(cluster):
    jobs = {"fan": ventilate, "display": report}
    job = jobs.get(cluster.node.name, measure)
    await job(cluster)
