"""The contents of a stockroom's 300 bins. Each display shows the total, and the emptiest bin.

It uses only what the documentation tells a new user. `make ram` and the tests run it.
"""

import asyncio

from machine import I2C, Pin
from ssd1306 import SSD1306_I2C

import raftnow

BINS = 300
FULL = 500  # parts in a bin
BINS_PER_WRITE = 10


async def create_bins(cluster: raftnow.Cluster) -> None:
    """Create the missing bins. All nodes try at once, so none may overwrite a bin that exists."""
    for first in range(0, BINS, BINS_PER_WRITE):
        keys = ["bin/%d" % number for number in range(first, first + BINS_PER_WRITE)]
        if await cluster.get(keys[0]) is None:
            await cluster.update({key: FULL for key in keys}, expect={keys[0]: None})


async def main(cluster: raftnow.Cluster) -> None:
    display = SSD1306_I2C(128, 64, I2C(0, scl=Pin(22), sda=Pin(21)))
    await create_bins(cluster)
    while True:
        bins = await cluster.items("bin/", stale=True)
        total = sum(parts for _, parts in bins)
        fewest, emptiest = min((parts, key) for key, parts in bins)
        print(total, "parts in", len(bins), "bins")

        display.fill(0)
        display.text("%d parts" % total, 0, 0)
        display.text("%s: %d" % (emptiest, fewest), 0, 10)
        display.show()
        await asyncio.sleep(5)
