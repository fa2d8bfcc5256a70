"""A shared counter on an SSD1306 display. The button of any board counts up on all of them.

This app talks to the display directly, so that it needs no second file. For more than text, use
MicroPython's `ssd1306` driver in the app's `lib` folder.
"""

import asyncio

import framebuf
from machine import I2C, Pin

ADDRESS = 0x3C
COMMANDS = 0x00
DATA = 0x40
# Horizontal addressing of all pixels, upright, charge pump on, display on.
SETUP = b"\x20\x00\x21\x00\x7f\x22\x00\x07\xa1\xc8\x8d\x14\xaf"


async def count_presses(cluster):
    button = Pin(0, Pin.IN, Pin.PULL_UP)
    while True:
        if not button.value():
            await cluster.add("count")
            await asyncio.sleep(0.3)
        await asyncio.sleep(0.05)


async def main(cluster):
    i2c = I2C(0, scl=Pin(22), sda=Pin(21))
    i2c.writeto_mem(ADDRESS, COMMANDS, SETUP)
    pixels = bytearray(128 * 64 // 8)
    screen = framebuf.FrameBuffer(pixels, 128, 64, framebuf.MONO_VLSB)
    asyncio.create_task(count_presses(cluster))
    async for _, count in cluster.watch("count"):
        screen.fill(0)
        screen.text(cluster.node.name, 8, 16)
        screen.text("count %d" % (count or 0), 8, 40)
        i2c.writeto_mem(ADDRESS, DATA, pixels)  # Blocks the node for 23 ms.
