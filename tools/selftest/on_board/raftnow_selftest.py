"""The app that the nodes run during `raftnow selftest`. It touches no pin.

The host gives a node a task by writing "name argument serial" to that node's key. The node replaces
it with BUSY, and finally with DONE and the task's results, which are integers.
"""

import asyncio
import random
import time

import raftnow

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from typing import Any

PREFIX = "raftnow-test/"  # An app cannot import firmware.store.encoding.TEST_PREFIX.
SCRATCH = PREFIX + "x"
BUSY = "busy"
DONE = "done"
HOLDING = "holding"
ENTERED = 918273645  # the result of "follow", which is easy to find in a frame
SIGN_OF_LIFE = "~hung~"
WRITERS = 4  # as many as fit into a gateway's heap
HANG_MS = 12_000
_LARGE = 1 << 20  # Such a value takes five bytes, as in the benchmarks.
_OUTAGES = (raftnow.Unavailable, raftnow.Indeterminate)


def key_of(node_id: int) -> str:
    return PREFIX + str(node_id)


async def main(cluster: Any) -> None:
    key = key_of(cluster.node.id)
    async for _, text in cluster.watch(key):
        words = (text or BUSY).split()
        task = _TASKS.get(words[0])
        # After a restart, the local copy may show a task that is long over.
        if task and await _insist(cluster.get, key) == text:
            await _insist(cluster.set, key, BUSY)
            await _answer(cluster, await task(cluster, int(words[1])))


async def _answer(cluster: Any, results: list[int]) -> None:
    text = " ".join([DONE] + [str(number) for number in results])
    await _insist(cluster.set, key_of(cluster.node.id), text)


async def _insist(call: Callable[..., Awaitable[object]], *arguments: object) -> object:
    while True:
        try:
            return await call(*arguments)
        except _OUTAGES:
            await asyncio.sleep(0.1)


async def _try_write(cluster: Any) -> bool:
    try:
        await cluster.set(SCRATCH, _LARGE + random.getrandbits(16))
    except _OUTAGES:
        return False
    return True


async def _latency(cluster: Any, count: int) -> list[int]:
    """Write `count` times, with pauses. Return the ms that each committed write has taken."""
    times_ms = []
    for _ in range(count):
        await asyncio.sleep(0.1 + random.random() / 10)
        began = time.ticks_ms()
        if await _try_write(cluster):
            times_ms.append(time.ticks_diff(time.ticks_ms(), began))
    return times_ms


async def _throughput(cluster: Any, seconds: int) -> list[int]:
    """Write without a pause. Return the number of commits for each of the WRITERS."""
    end = time.ticks_add(time.ticks_ms(), 1000 * seconds)

    async def write() -> int:
        commits = 0
        while True:
            is_committed = await _try_write(cluster)
            if time.ticks_diff(end, time.ticks_ms()) < 0:
                return commits
            if is_committed:
                commits += 1

    return await asyncio.gather(*[write() for _ in range(WRITERS)])


async def _hang(cluster: Any, time_ms: int) -> list[int]:
    """Block inside the lock, and ignore every interrupt. Only force can end that."""
    try:
        async with cluster.lock(PREFIX):
            await _insist(cluster.set, key_of(cluster.node.id), HOLDING)
            end = time.ticks_add(time.ticks_ms(), time_ms)
            while time.ticks_diff(end, time.ticks_ms()) > 0:
                try:
                    _block_until(end)
                except BaseException:
                    pass
    except raftnow.LockLost:
        pass
    return []


def _block_until(end: int) -> None:
    while time.ticks_diff(end, time.ticks_ms()) > 0:
        print(SIGN_OF_LIFE)
        time.sleep_us(10_000)  # Unlike a longer sleep, this does not let the node run.


async def _follow(cluster: Any, holder: int) -> list[int]:
    """Enter the lock after the node `holder`, and announce that from inside."""
    end = time.ticks_add(time.ticks_ms(), HANG_MS)
    while await cluster.get(key_of(holder), stale=True) != HOLDING:
        if time.ticks_diff(end, time.ticks_ms()) < 0:
            return []
        await asyncio.sleep(0.05)
    try:
        async with cluster.lock(PREFIX):
            await _answer(cluster, [ENTERED])
    except raftnow.LockLost:
        return []
    return [ENTERED]


_TASKS = {"latency": _latency, "throughput": _throughput, "hang": _hang, "follow": _follow}
