"""A quiz buzzer: exactly one of the players who press wins, and only that board sounds.

However close the presses are, `cas` succeeds for only one: the first to reach the leader. That need
not be the first press, because the leader's own has a head start and a lost frame delays another.
For the next question, delete the key: `raftnow delete winner`. Use a passive buzzer, which plays
the frequency of the PWM signal.
"""

import asyncio

from machine import PWM, Pin

BUTTON = 0
BUZZER = 4


async def poll_button(cluster):
    button = Pin(BUTTON, Pin.IN, Pin.PULL_UP)
    while True:
        if not button.value() and await cluster.get("winner", stale=True) is None:
            await cluster.cas("winner", None, cluster.node.name)
        await asyncio.sleep(0.01)


async def main(cluster):
    buzzer = PWM(Pin(BUZZER), freq=660, duty_u16=0)
    asyncio.create_task(poll_button(cluster))
    try:
        async for _, winner in cluster.watch("winner"):
            if winner == cluster.node.name:
                buzzer.duty_u16(32768)
                await asyncio.sleep(1)
                buzzer.duty_u16(0)
    finally:  # the app was replaced or has failed
        buzzer.deinit()
