"""Tries `cluster.output`, for the last step of the checklist in docs/how-to/selftest.md.

Each board first lights its LED for 3 s. From then on, it writes a bright duty, and leaves the lock
at once. So the firmware writes the duty 0 within the same period, and the chip must not drop that.
"""

import asyncio

from machine import PWM, Pin

LED = 2
BRIGHT = 60_000  # The full duty would be a constant level, and no PWM.


async def main(cluster):
    # There is no `deinit`, which would switch the LED off by other means.
    led = cluster.output(PWM(Pin(LED), freq=50, duty_u16=0), lock="led")
    async with cluster.lock("led"):
        led.value(BRIGHT)
        await asyncio.sleep(3)
    while True:
        await asyncio.sleep(2)
        async with cluster.lock("led"):
            led.value(BRIGHT)
