"""Failover for a pump: several boards can switch it, but only the leader does.

Connect the OUTPUT pins of all boards so that the pump runs if any of them is high (OR). If a leader
loses contact to the others, it needs up to `cluster.quorum_bound_ms` to notice, and a new leader
may switch the pump, too. That is harmless for a pump, but not for a lock.
"""

import asyncio

from machine import Pin

OUTPUT = 5


async def main(cluster):
    output = Pin(OUTPUT, Pin.OUT, value=0)
    cluster.on_quorum_lost(output.off)  # safe: no majority, so no pump
    try:
        while True:
            output.value(cluster.is_leader)
            await asyncio.sleep(0.05)
    finally:  # the app is replaced, or has failed
        output.off()
