"""A battery-powered display: it wakes up, shows the current value, and goes back to sleep.

Only a learner may sleep: a sleeping voter would be missing from the quorum, so the firmware rejects
that. Flash the board with `raftnow flash --may-be-offline`, and it stays a learner.
After each sleep, the leader sends what the node has missed, and `get` waits for it.

Try it with `raftnow demo --app examples/sleeper.py --nodes 3 --learners battery`.
"""

import asyncio

import machine

import raftnow

PERIOD_MS = 60_000


async def main(cluster):
    while True:
        try:
            print("set-point", await cluster.get("goal"))
        except raftnow.Unavailable:
            print("no quorum")
        if not cluster.node.voter:
            machine.deepsleep(PERIOD_MS)
        print("this node is a voter, so it stays awake")
        await asyncio.sleep_ms(PERIOD_MS)
