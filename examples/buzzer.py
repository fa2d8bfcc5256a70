"""A doorbell: press the button of any board, and the buzzers of all boards play two tones.

The button increments a counter in the store, and each node rings when the counter changes. Use a
passive buzzer, which plays the frequency of the PWM signal.
"""

import asyncio

from machine import PWM, Pin

from raftnow.raft.message import STALE

BUTTON, BUZZER = 0, 4
RINGS = 0  # key in the store
TONES_HZ = (660, 523)
TONE_S = 0.4


async def main(cluster):
    button = Pin(BUTTON, Pin.IN, Pin.PULL_UP)
    buzzer = PWM(Pin(BUZZER), freq=TONES_HZ[0], duty_u16=0)
    last_rings = await cluster.get(RINGS, STALE)
    try:
        while True:
            if not button.value():
                await cluster.add(RINGS, 1)
            rings = await cluster.get(RINGS, STALE)
            if rings != last_rings:
                last_rings = rings
                for tone_hz in TONES_HZ:
                    buzzer.freq(tone_hz)
                    buzzer.duty_u16(32768)
                    await asyncio.sleep(TONE_S)
                buzzer.duty_u16(0)
            await asyncio.sleep(0.05)
    finally:  # the app was replaced or has failed
        buzzer.deinit()
