"""The app of `make ram`. It holds a lock with an output, prints, and its tasks keep writing.

The rig sets the keys `tasks`, `pause` (ms), `held` (bytes), `leak` (bytes per 10 ms) and `wifi`.
If `alive` is "no lock", the app takes no lock. The rig sees the app's progress in the store.
"""

import asyncio

from machine import Pin

import raftnow

OBJECT_BYTES = 96
held = None


async def write(cluster: raftnow.Cluster, key: str, pause_ms: int) -> None:
    while True:
        try:
            await cluster.set(key, 1)
            await cluster.add("writes")
        except raftnow.Error:
            pass
        await asyncio.sleep(pause_ms / 1000)


async def keep_lock(cluster: raftnow.Cluster) -> None:
    pump = cluster.output(Pin(4), lock="pump")
    while True:
        try:
            async with cluster.lock("pump"):
                pump.on()
                await cluster.set("alive", True, ephemeral=True)
                await asyncio.sleep(3600)
        except raftnow.Error:
            pass


def hold(size: int) -> None:
    global held
    for _ in range(0, size, OBJECT_BYTES):
        # Subtract the headers of the tuple and the bytearray, which take 16 bytes each.
        held = held, bytearray(OBJECT_BYTES - 32)


async def main(cluster: raftnow.Cluster) -> None:
    if await cluster.get("wifi", stale=True):
        import network

        network.WLAN().connect("Home")
        while not network.WLAN().isconnected():
            await asyncio.sleep(0.1)
    if await cluster.get("alive", stale=True) != "no lock":
        asyncio.create_task(keep_lock(cluster))
    pause_ms = await cluster.get("pause", 0, stale=True)
    started = 0
    held_bytes = 0
    while True:
        tasks = await cluster.get("tasks", stale=True)
        for number in range(started, tasks):
            asyncio.create_task(write(cluster, "sensor %03d" % number, pause_ms))
        started = tasks
        wanted_bytes = await cluster.get("held", stale=True)
        if held_bytes < wanted_bytes:
            hold(wanted_bytes - held_bytes)
            held_bytes = wanted_bytes
            await cluster.get("held")  # A call in a full heap must leave nothing behind.
        leak_bytes = await cluster.get("leak", stale=True)
        while leak_bytes:
            hold(leak_bytes)
            await asyncio.sleep(0.01)
        print("tasks:", tasks, "-" * 100)
        await asyncio.sleep(0.5)
