"""An app with tasks in every kind of wait, and the ways in which it can terminate.

The demo and virtual boards run the same cases, and must print the same lines.
"""

SOURCE = """\
import asyncio, sys, time

async def task(name, wait):
    try:
        while True:
            await wait()
    finally:
        print("FINALLY", name)

async def slow_cleanup():
    try:
        await asyncio.sleep(1000)
    finally:
        await asyncio.sleep(0.01)
        print("FINALLY slow")

async def stubborn():
    try:
        try:
            await asyncio.sleep(1000)
        finally:
            await asyncio.sleep(1000)
    finally:
        print("FINALLY stubborn")

def block(*arguments):
    while True: time.ticks_ms()  # reading the clock lets a virtual board's time pass quickly

async def trigger(cluster):
    try:
        await cluster.set(2, 0)
        %s
        await asyncio.sleep(1000)
    finally:
        print("FINALLY trigger")

async def main(cluster):
    forever = lambda: asyncio.sleep(1000)
    asyncio.create_task(task("sleep", forever))
    asyncio.create_task(task("event", asyncio.Event().wait))
    asyncio.create_task(task("write", lambda: cluster.set(1, 0)))
    asyncio.create_task(task("outer", lambda: asyncio.wait_for(task("inner", forever), 1000)))
    asyncio.create_task(task("gather", lambda: asyncio.gather(task("gathered", forever))))
    asyncio.create_task(slow_cleanup())
    asyncio.create_task(stubborn())
    try:
        await asyncio.create_task(trigger(cluster))
        print("FINALLY is not enough: main has continued")
    finally:
        print("FINALLY main")

async def block_with_helper():
    helper = asyncio.create_task(asyncio.Event().wait())
    try:
        time.sleep_us(20_000_000)
    finally:  # the interrupt continues after this block, in a later turn
        helper.cancel()
        try:
            await helper
        except asyncio.CancelledError:
            pass
"""
TASKS = sorted("sleep event write outer inner gather gathered slow stubborn trigger main".split())
_BLOCKED = "blocked this node for too long and was stopped: use await"
# Each value holds a statement that ends the app, and the text that the node then reports.
ENDINGS = {
    "raises": ("raise ValueError('dark')", "app.py line 32: ValueError: dark"),
    "raises Ctrl-C": ("raise KeyboardInterrupt('dark')", "app.py line 32: KeyboardInterrupt: dark"),
    "exits": ("sys.exit()", "app.py has ended"),
    "waits": ("time.sleep_us(20_000_000)", "app.py line 32 " + _BLOCKED),
    "computes": ("block()", "app.py line 27 " + _BLOCKED),
    "blocks, then awaits": ("await block_with_helper()", _BLOCKED),
    "nested loop": ("asyncio.get_event_loop().run_forever()", "app.py line 32: RuntimeError"),
    "light sleep": (
        "import machine; machine.lightsleep()",
        "app.py line 32: RuntimeError: this would switch off the radio",
    ),
    "takes the node's timer": (
        "import machine; machine.Timer(1 + 2)",
        "app.py line 32: ValueError: Timer(3) belongs to the node",
    ),
    "deep sleep": (
        "import machine; machine.deepsleep(60000)",
        "app.py line 32: a voter must not deep-sleep",
    ),
}


def cleaned_up_tasks(lines):
    """Return the names of the tasks whose `finally` block printed one of `lines`."""
    return sorted(line.strip().removeprefix("FINALLY ") for line in lines if "FINALLY" in line)
