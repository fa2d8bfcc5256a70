"""A display on a battery: it wakes up, shows the present value, and sleeps again.

Such a board should not vote: while it sleeps, it would be missing for a majority. raftnow only lets
boards vote that were on for a minute (`promote_ms`). After each sleep, the leader sends what the
board has missed, and `get` waits for that.
"""

import machine

from raftnow.firmware.cluster import NoLeader

SET_POINT = 0  # place in the database
PERIOD_MS = 60_000


async def main(cluster):
    try:
        print("set-point", await cluster.get(SET_POINT))
    except NoLeader:
        print("no leader")
    machine.deepsleep(PERIOD_MS)
