"""A coloured light runs along the NeoPixels of all boards, from one board to the next.

Its position and colour depend only on the cluster clock, so the app need not send anything.
"""

import asyncio

from machine import Pin
from neopixel import NeoPixel

LIGHTS = 8
PIN = 5
STEP_MS = 100
BRIGHT = 60  # out of 255, so that a USB port can power eight LEDs
COLOURS = ((1, 0, 0), (1, 1, 0), (0, 1, 0), (0, 1, 1), (0, 0, 1), (1, 0, 1))


async def main(cluster):
    lights = NeoPixel(Pin(PIN), LIGHTS)
    try:
        while True:
            now_ms = cluster.clock_ms()
            nodes = cluster.nodes or [cluster.node]  # a new node knows no members yet
            step = now_ms // STEP_MS
            earlier_nodes = [node for node in nodes if node.id < cluster.node.id]
            first = LIGHTS * len(earlier_nodes)
            position = step % (LIGHTS * len(nodes)) - first
            colour = COLOURS[step // (LIGHTS * len(nodes)) % len(COLOURS)]
            lights.fill((0, 0, 0))
            if 0 <= position < LIGHTS:
                lights[position] = [BRIGHT * part for part in colour]
            lights.write()
            await asyncio.sleep(STEP_MS / 1000)
    finally:  # the app was replaced or has failed
        lights.fill((0, 0, 0))
        lights.write()
