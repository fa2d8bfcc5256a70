"""How much heap `items` takes on the official MicroPython build for a chip."""

import json

import pytest

from tests.rigs.chip.interpreter import OfficialInterpreter, with_firmware

pytestmark = [pytest.mark.slow, pytest.mark.needs("images")]

PROGRAM = b"""
import asyncio, gc, json
from raftnow.firmware.api.store import StoreApi
from raftnow.firmware.store.kvstore import KeyValueStore, set_command

store = KeyValueStore()
for number in range(300):
    store.apply(set_command("time/%d" % number, 8000 + number))

class Api(StoreApi):
    async def _read(self, key, prefix, stale):
        return store

def used_bytes():
    gc.collect()
    return gc.mem_alloc()

async def main():
    before = used_bytes()
    peak = 0
    count = 0
    for pair in await Api().items("time/"):
        count += 1
        if count % 50 == 0:
            peak = max(peak, used_bytes() - before)
    print(json.dumps([count, len(store.buffer), peak]))

asyncio.run(main())
"""


def test_iterating_over_items_takes_little_more_heap_than_the_stored_bytes():
    with OfficialInterpreter(with_firmware({"program.py": PROGRAM})) as chip:
        count, stored_bytes, heap_bytes = json.loads(chip.run("program"))

    assert count == 300
    assert heap_bytes < stored_bytes + 1500
