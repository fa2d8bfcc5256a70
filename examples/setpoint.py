"""A shared set-point: the button of any board raises it, and every board shows it.

It uses the atomic `add` instead of `set`, so two simultaneous presses raise it by two.
"""

import asyncio

from machine import Pin

BUTTON = 0
KEY = "0"  # in the store


def show(key, value):
    """Print the set-point, in place of a display."""
    if key == KEY:
        print("set-point %d" % value)


async def main(cluster):
    button = Pin(BUTTON, Pin.IN, Pin.PULL_UP)
    cluster.on_change(show)
    was_up = True
    while True:
        is_up = button.value() == 1
        if was_up and not is_up:
            result = await cluster.add(KEY, 1)
            if not result:
                print("not raised:", result)
        was_up = is_up
        await asyncio.sleep(0.02)  # debounce the button
