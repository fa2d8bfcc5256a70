"""A lamp and a button on every board. Each button switches all lamps."""

import asyncio

from machine import Pin

import raftnow


async def main(cluster):
    lamp = Pin(2, Pin.OUT)
    button = Pin(0, Pin.IN, Pin.PULL_UP)
    try:
        while True:
            is_pressed = not button.value()
            if is_pressed:
                try:
                    await cluster.set("lamp", not lamp.value())
                except raftnow.Error as error:  # there is no majority
                    print(error)
            lamp.value(await cluster.get("lamp", False, stale=True))
            await asyncio.sleep(0.5 if is_pressed else 0.05)
    finally:  # the app was replaced or has failed
        lamp.off()
