"""Failover for a pump: several boards can switch it, but only the leader does.

Wire the OUTPUT pins of all boards so that the pump runs if any of them is high (OR). A partitioned
leader needs up to two seconds to step down, and a new leader may switch the pump in
the meantime. That overlap is harmless for a pump, but not for a lock.
"""

import asyncio

from machine import Pin

OUTPUT = 5


async def main(cluster):
    output = Pin(OUTPUT, Pin.OUT, value=0)
    try:
        while True:
            output.value(cluster.leader == cluster.node)  # off without a quorum
            await asyncio.sleep(0.05)
    finally:  # the app was replaced or has failed
        output.off()
