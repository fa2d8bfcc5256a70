"""Measure the heap that an app's task takes while it waits in `set`, on the official image."""

import asyncio
import gc
import json

from raftnow.firmware.apps.run import Run
from raftnow.firmware.node.replica import Replica
from raftnow.firmware.store.kvstore import KeyValueStore
from raftnow.raft.core import Raft
from raftnow.raft.settings import Settings
from raftnow.raft.wire.configuration import Configuration
from raftnow.raft.wire.message import FORWARD, VOTER

_TASKS = 8


class Platform:
    """What a Run needs of a board. Its heap is never full."""

    create_task = staticmethod(asyncio.create_task)
    sleep_ms = None
    print_line = None

    def free_memory(self) -> int:
        return 100_000

    def is_heap_full(self) -> bool:
        return False


def used() -> int:
    """Return the bytes of heap in use after a garbage collection."""
    gc.collect()
    return gc.mem_alloc()


async def write(cluster: object, start: asyncio.Event) -> None:
    await start.wait()
    await cluster.set("sensor 001", 1000)


async def main() -> None:
    """Print, as JSON, how much heap a task takes while it awaits an event or awaits `set`."""
    store = KeyValueStore()
    members = Configuration([(node_id, 1, VOTER, node_id) for node_id in (1, 2, 3)])
    raft = Raft(1, 1, members, store, None, Settings(), lambda n: 0)
    replica = Replica(raft, store, lambda: 0)
    raft.leader = 2
    # Pretend that a session has been opened.
    replica.proposals._session = 1  # noqa: SLF001
    run = Run(replica, Platform())
    start = asyncio.Event()
    # Measure the heap three times: without the tasks, while they await `start`, and while they
    # await `set`.
    before = used()
    for _ in range(_TASKS):
        run.create_task(write(run.cluster, start))
    await asyncio.sleep(0)
    idle = used()
    start.set()
    await asyncio.sleep(0)
    # Send the commands before measuring. Sending adds attributes to each command, and those take
    # heap too.
    replica.proposals.tick()
    assert raft.outbox.waiting
    raft.outbox.forget(FORWARD)
    await asyncio.sleep(0)  # Otherwise old pointers on the stack keep the tick's garbage alive.
    waiting = used()
    figures = {"task_bytes": idle - before, "waiting_task_bytes": waiting - before}
    print(json.dumps({name: size // _TASKS for name, size in figures.items()}))


asyncio.run(main())
