"""The app for checking real boards by hand: see docs/how-to/selftest.md.

The holder of a lock lights its LED, and counts. The holder's BOOT button makes the app hang, so the
firmware has to switch the LED off before another board may light its own. This app writes often
enough to wear out the flash within two years, so replace it after the test.
"""

import asyncio

from machine import Pin

LED = 2
BUTTON = 0


async def main(cluster):
    # Not declared with `cluster.output`, because this app tests that force releases a plain pin.
    led = Pin(LED, Pin.OUT, value=0)
    button = Pin(BUTTON, Pin.IN, Pin.PULL_UP)
    hangs = False
    async with cluster.lock("led"):
        try:
            led.on()
            while button.value():
                await cluster.add("count")
                await asyncio.sleep(0.05)
            hangs = True
            while hangs:
                pass
        finally:
            led.value(hangs)  # After a hang, only the firmware can switch the LED off.
