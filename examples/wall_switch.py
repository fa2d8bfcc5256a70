"""A wall switch that never waits for the radio: it switches its own lamp first, then the others.

Without a quorum it works alone. When the quorum is back, the other lamps follow its last press.
"""

import asyncio

from machine import Pin

import raftnow

LAMP = 2
BUTTON = 0


async def poll_button(button, lamp, pressed):
    was_up = True
    while True:
        is_up = button.value()
        if was_up and not is_up:
            lamp.value(not lamp.value())
            pressed.set()
        was_up = is_up
        await asyncio.sleep(0.02)  # debounce the button


async def main(cluster):
    lamp = Pin(LAMP, Pin.OUT, value=0)
    pressed = asyncio.Event()
    asyncio.create_task(poll_button(Pin(BUTTON, Pin.IN, Pin.PULL_UP), lamp, pressed))
    try:
        while True:
            is_on = await cluster.get("lamp", False, stale=True)
            if pressed.is_set():
                pressed.clear()
                try:
                    await cluster.set("lamp", bool(lamp.value()))
                except (raftnow.Unavailable, raftnow.Indeterminate):
                    pressed.set()  # unlike `add`, a `set` can safely be repeated
            else:
                lamp.value(is_on)
                await asyncio.sleep(0.05)
    finally:  # the app was replaced or has failed
        lamp.off()
