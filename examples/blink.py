"""Synchronised blinking: the LEDs of all boards switch on and off at the same moment.

They stay in sync when the leader changes, and a node that was off falls into step. A schedule like
this can control anything, such as lamps or valves.
"""

import asyncio

from machine import Pin

LED = 2
HALF_MS = 500  # half of the period


async def main(cluster):
    led = Pin(LED, Pin.OUT, value=0)
    try:
        while True:
            now_ms = cluster.clock_ms()
            led.value(now_ms // HALF_MS % 2)
            await asyncio.sleep_ms(HALF_MS - now_ms % HALF_MS)
    finally:  # the app was replaced or has failed
        led.off()
