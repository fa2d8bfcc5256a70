"""A battery-powered display: it wakes up, shows the current value, and goes back to sleep.

Only a learner may sleep: a sleeping voter would be missing from the quorum, so the firmware rejects
that. A new node joins as a learner, and is only promoted after it has been up for a minute
(`promote_ms`). After each sleep, the leader sends what the node has missed, and `get` waits for it.
"""

import asyncio

import machine

from raftnow.firmware.cluster import NoLeader

SET_POINT = 0  # key in the store
PERIOD_MS = 60_000


async def main(cluster):
    while True:
        try:
            print("set-point", await cluster.get(SET_POINT))
        except NoLeader:
            print("no leader")
        if (cluster.me, True) not in cluster.members:
            machine.deepsleep(PERIOD_MS)
        print("this node is a voter, so it stays awake")
        await asyncio.sleep_ms(PERIOD_MS)
