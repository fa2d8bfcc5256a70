"""Blink together: the LEDs of all boards go on and off at the same moment. That continues if the
leader changes, and a node that was off joins in.

You can control anything with a timetable like this, such as lamps or valves.
"""

import asyncio

from machine import Pin

LED = 2
HALF_MS = 500  # on, and then off


async def main(cluster):
    led = Pin(LED, Pin.OUT, value=0)
    try:
        while True:
            now_ms = cluster.clock_ms()
            led.value(now_ms // HALF_MS % 2)
            await asyncio.sleep_ms(HALF_MS - now_ms % HALF_MS)
    finally:  # the app is replaced, or has failed
        led.off()
