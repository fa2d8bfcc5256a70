"""Apps that switch an output inside a lock, some of them incorrectly.

None of them falls under an exception in docs/reference/locks.md, so two outputs are
never on together. The fuzzer and the tests, on simulated nodes and virtual boards, run them.
"""

from textwrap import indent

OUTPUT = 5
# An app prints this if its output is already on when the app starts.
LEFT_ON = "was still on"
# Blocks the node, as a TLS handshake does. (`time.sleep` does not block it.)
BLOCK = "time.sleep_us(20_000_000)"

_APP = """\
import asyncio, machine, sys, time
import raftnow
pump = machine.Pin(%d, machine.Pin.OUT)
if pump.value():
    print("%s")
pump.off()
forever = asyncio.Event().wait

async def main(cluster):
    while True:
        try:
            await hold(cluster, cluster.lock("pump", ttl=%s))
        except raftnow.Error:
            print("lost")
            await asyncio.sleep(0.1)

async def hold(cluster, lock):
%s
"""
_INSIDE = """\
async with lock:
    try:
        pump.on()
%s
    finally:
%s"""
_SLEEPS = "while True: time.sleep(5)"
_READS_VALVES = """\
await cluster.update({"valve/%d" % number: 0 for number in range(8)})
valves = await cluster.items("valve/")
"""
_CHILD_SLEEPS = f"async def work():\n    {_SLEEPS}\nchild = asyncio.create_task(work())\n"


def _code_inside_lock(work: str, cleanup: str = "pump.off()") -> str:
    """Return code that enters the lock, starts the pump, runs `work`, and finally `cleanup`."""
    return _INSIDE % (indent(work, 8 * " "), indent(cleanup, 8 * " "))


def _code_that_retries(work: str) -> str:
    """Return code that repeats `work` forever, and swallows even a cancellation."""
    return f"while True:\n    try:\n        {work}\n    except:\n        pass"


# Maps the name of each app to the body of its function `hold`.
BODIES = {
    "careful": _code_inside_lock("await forever()"),
    "short finally": _code_inside_lock("await forever()", "await asyncio.sleep(0.1)\npump.off()"),
    "slow finally": _code_inside_lock("await forever()", "await asyncio.sleep(3)\npump.off()"),
    "sleeping finally": _code_inside_lock("await forever()", "time.sleep(3)\npump.off()"),
    "blocking finally": _code_inside_lock("await forever()", BLOCK + "\npump.off()"),
    "bare except": _code_inside_lock(_code_that_retries("await asyncio.sleep(1)")),
    "bare except in a child": _code_inside_lock(
        "async def child():\n"
        + indent(_code_that_retries("await forever()"), 4 * " ")
        + "\nawait asyncio.create_task(child())"
    ),
    "bare except under wait_for": (
        "async def child():\n"
        + indent(_code_that_retries("pump.on(); await forever()"), 4 * " ")
        + "\nasync with lock:\n    await asyncio.wait_for(child(), 600)"
    ),
    "busy when cancelled": _code_inside_lock(
        "try:\n    await forever()\nexcept:\n    while True: pass"
    ),
    "sleeps": _code_inside_lock(_SLEEPS, "time.sleep(0.1)\npump.off()"),
    "sleeps briefly": _code_inside_lock("while True: time.sleep_ms(5)"),
    "sleeps for 50 ms": _code_inside_lock("while True: time.sleep_ms(50)"),
    "sleeps briefly in finally": _code_inside_lock(
        "await asyncio.sleep(0.1)", "for valve in range(1000): time.sleep_ms(2)\npump.off()"
    ),
    "loops over items in finally": _READS_VALVES
    + _code_inside_lock(
        "await asyncio.sleep(0.1)",
        "for _ in range(100):\n    for valve in valves: time.sleep_us(2500)\npump.off()",
    ),
    "takes its lock again": _code_inside_lock(
        "await asyncio.sleep(2)\nasync with cluster.lock('pump'): pass"
    ),
    "sleeps in a bare except": _code_inside_lock(_code_that_retries("time.sleep(1)")),
    "sleeps in a child": _code_inside_lock(
        _CHILD_SLEEPS + "await child", "await asyncio.sleep(0.1)\npump.off()"
    ),
    "another task sleeps": _code_inside_lock(_CHILD_SLEEPS + "await forever()"),
    "blocks briefly": _code_inside_lock(
        "while True:\n    await asyncio.sleep(1)\n    time.sleep_us(400_000)"
    ),
    "blocks": _code_inside_lock("await asyncio.sleep(2)\n" + BLOCK),
    "blocks in a bare except": _code_inside_lock(
        "await asyncio.sleep(2)\n" + _code_that_retries(BLOCK)
    ),
    "raises": _code_inside_lock("await asyncio.sleep(2)\n1 / 0"),
    "exits": _code_inside_lock("await asyncio.sleep(2)\nsys.exit()"),
    "resets": _code_inside_lock("await asyncio.sleep(2)\nmachine.reset()"),
    "soft reset": _code_inside_lock("await asyncio.sleep(2)\nmachine.soft_reset()"),
    "deep sleep": _code_inside_lock("await asyncio.sleep(2)\nmachine.deepsleep(1000)"),
    "enters with wait_for": (
        "await asyncio.wait_for(lock.__aenter__(), 5)\n"
        "try:\n    pump.on()\n    await forever()\n"
        "finally:\n    pump.off()\n    await lock.__aexit__(None, None, None)"
    ),
    "enters in a helper task": (
        "async def acquire():\n    await lock.__aenter__()\n"
        "await asyncio.create_task(acquire())\npump.on()\nawait forever()"
    ),
    "never leaves": "await lock.__aenter__()\npump.on()\nawait forever()",
}

SILENT_SERVER = "10.0.0.9"
_CALLS = """\
import network, requests
network.WLAN().connect("home", "password")
def call(depth):
    return call(depth - 1) if depth else requests.get(%r, timeout=%r)
while True:
    try:
        call(%d)
    except OSError:
        await asyncio.sleep(0.1)"""
# Bodies that need `app_wifi`, and a network in which DNS and SILENT_SERVER do not answer.
CALLERS = {
    "asks silent DNS": _code_inside_lock(_CALLS % ("http://example.org/", 2, 0)),
    "calls a silent server": _code_inside_lock(_CALLS % (f"http://{SILENT_SERVER}/", 2, 0)),
    "calls without a timeout": _code_inside_lock(_CALLS % (f"http://{SILENT_SERVER}/", None, 0)),
    "calls too deep in the stack": _code_inside_lock(_CALLS % ("http://example.org/", 2, 10)),
}


def line_of(statement: str, name: str) -> int:
    """Return the number of the first line of `source(name)` that contains `statement`."""
    text = source(name)
    return text[: text.index(statement)].count("\n") + 1


def source(name: str, ttl: float | None = None) -> str:
    """Return the source of the app that `name` selects from BODIES or CALLERS.

    `ttl` is the time to live of the app's lock, in seconds.
    """
    return _APP % (OUTPUT, LEFT_ON, ttl, indent((BODIES | CALLERS)[name], 4 * " "))


_MAIN = "async def main(cluster):\n"
_DECLARES = """\
    global pump
    pump = cluster.output(pump, lock="pump")

    async def stray():
        while True:
            await asyncio.sleep(0.13)
            pump.on()
    asyncio.create_task(stray())
    machine.Timer(1, period=170, callback=lambda timer: pump.on())
    wire = machine.Pin(18, machine.Pin.OUT)
    wire.irq(lambda pin: pump.on())
    machine.Timer(2, period=290, callback=lambda timer: wire.toggle())
"""


def declared(app: str) -> str:
    """Make an `app` of this module or of child_apps.py declare its pin, and never switch it off.

    A stray task, a timer and a pin handler keep switching it on, inside the lock and outside.
    """
    app = app.replace("pump.off()", "pass").replace("pump.value(users > 0)", "pump.on()")
    return app.replace(_MAIN, _MAIN + _DECLARES)


# Retries an inner lock while it holds an outer one. Insert the statement in which it waits.
NESTED_RETRIES = f"""\
import asyncio, raftnow, time
from machine import Pin
async def main(cluster):
    pump = Pin({OUTPUT}, Pin.OUT, value=0)
    while True:
        try:
            async with cluster.lock("pump"):
                try:
                    while True:
                        try:
                            async with cluster.lock("valve"):
                                await asyncio.sleep(2)
                                pump.on()
                                %s
                        except raftnow.LockLost:
                            print("lost inner")
                finally:
                    pump.off()
        except raftnow.LockLost:
            print("lost outer")
"""
