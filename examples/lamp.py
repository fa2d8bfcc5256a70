"""A lamp and a button on every board. Each button switches all lamps."""

import asyncio

from machine import Pin


async def main(cluster):
    lamp, button = Pin(2, Pin.OUT), Pin(0, Pin.IN, Pin.PULL_UP)
    try:
        while True:
            lamp.value(await cluster.get("lamp", False, stale=True))
            if not button.value():
                await cluster.set("lamp", not lamp.value())
                await asyncio.sleep(0.5)
            await asyncio.sleep(0.05)
    finally:  # the app was replaced or has failed
        lamp.off()
