"""Apps whose output is switched by tasks that the body of a lock starts.

MicroPython's asyncio is not CPython's, so simulated nodes and virtual boards both run them.
"""

from textwrap import indent

from tests.rigs.common.lock_apps import LEFT_ON, OUTPUT

# An app prints this after each `async with`, unless it has to print LEFT_ON.
LEFT = "has left"
ENDS_WITH_LOCK = "ends with the lock 'pump'"
DELAYS_RELEASE = "delays the release of the lock 'pump'"

_HEAD = f"""\
import asyncio, machine, random, sys, time
import raftnow
pump = machine.Pin({OUTPUT}, machine.Pin.OUT)
if pump.value():
    print("{LEFT_ON}")
pump.off()
forever = asyncio.Event().wait

async def later(seconds, call):
    await asyncio.sleep(seconds)
    call()

async def hold(lock):
    try:
        async with lock:
            await body()
    except raftnow.LockLost:
        print("lost")
    finally:
        print("{LEFT_ON}" if pump.value() else "{LEFT}")
"""

_ONE_BODY = """
async def fill(awaits=0, sleeps=0, wait=forever):
    try:
        pump.on()
        while True:
            await wait()
    finally:
        if awaits:
            await asyncio.sleep(awaits)
        time.sleep(sleeps)
        pump.off()

async def stubborn():
    while True:
        try:
            await fill()
        except:
            pass

async def fill_on_demand():
    await demand.wait()
    await fill(0.1)

demand = asyncio.Event()
outsider = asyncio.create_task(fill_on_demand())

async def body():
%s

async def main(cluster):
    await hold(cluster.lock("pump"))
    time.sleep(10)  # No other task runs meanwhile.
"""

# Bodies that run until they are cancelled, and whose tasks then end in time.
WAITING = {
    "wait_for": "await asyncio.wait_for(fill(0.05), 600)",
    "gather": "await asyncio.gather(fill(0.05), forever())",
    "sleeps in finally": "await asyncio.wait_for(fill(0, 0.08), 600)",
    "awaits after wait_for": "await fill(0.05, 0, lambda: asyncio.wait_for(forever(), 600))",
}
# Bodies that run until they are cancelled, and then have to be ended by force.
STAYING = {
    "slow finally": "await asyncio.wait_for(fill(3), 600)",
    "bare except": "await asyncio.wait_for(stubborn(), 600)",
}
# Bodies that end by themselves, each with the warnings that it causes.
ENDING = {
    "forgets its task": ("asyncio.create_task(fill(0.1))\nawait later(1, int)", [ENDS_WITH_LOCK]),
    "cancels its task": ("await later(1, asyncio.create_task(fill(0.1)).cancel)", []),
    "cancels early": (
        "await later(1, asyncio.create_task(fill(0.3)).cancel)\nawait asyncio.sleep(0.05)",
        [],
    ),
    "slow finally": ("await later(1, asyncio.create_task(fill(2.5)).cancel)", [DELAYS_RELEASE]),
    "is cancelled while it waits": (
        """\
holder = asyncio.current_task()
async def cancel_holder():
    try:
        await forever()
    finally:
        await later(0.1, holder.cancel)
tasks = asyncio.create_task(fill(0.3)), asyncio.create_task(cancel_holder())
await later(1, lambda: [task.cancel() for task in tasks])""",
        [],
    ),
    "sibling fails": ("await asyncio.gather(fill(0.1), later(1, [].pop))", [ENDS_WITH_LOCK]),
    "app exits": (
        "asyncio.create_task(later(1, sys.exit))\nawait asyncio.wait_for(fill(0.1), 600)",
        [],
    ),
    "runs out of memory": (
        """\
def allocate():
    raise MemoryError
asyncio.create_task(later(1, allocate))
await asyncio.wait_for(fill(), 600)""",
        [],
    ),
    "task waits for its sibling": (
        """\
async def watch(job):
    await asyncio.wait_for(job, 600)
asyncio.create_task(watch(asyncio.create_task(fill(0.1))))
await asyncio.sleep(1)""",
        [ENDS_WITH_LOCK],
    ),
    "app requests a deep sleep": (
        """\
async def pause():
    await asyncio.sleep(0)
    time.sleep(0.8)
await asyncio.gather(fill(0, 0, pause), later(1, machine.deepsleep))""",
        [],
    ),
    "sleeps in finally before a deep sleep": (
        "await asyncio.gather(fill(0, 0.1, lambda: asyncio.gather(later(1, machine.deepsleep))))",
        [],
    ),
    "task awaits an outsider": (
        """\
async def work():
    await outsider
asyncio.create_task(work())
demand.set()
await asyncio.sleep(1)""",
        [ENDS_WITH_LOCK],
    ),
    # MicroPython cannot tell this from a cancellation of `work` itself.
    "task awaits one that is cancelled": (
        """\
async def work():
    await fill(0.3, 0, lambda: job)
job = asyncio.create_task(forever())
asyncio.create_task(work())
await later(1, job.cancel)
await asyncio.sleep(0.05)""",
        [],
    ),
    # Both steps raise a CancelledError in the task, although nobody has cancelled it.
    "task has waited for others": (
        """\
async def work():
    await asyncio.wait_for(later(0.1, int), 600)
    helper = asyncio.create_task(forever())
    await later(0.1, helper.cancel)
    try:
        await helper
    except asyncio.CancelledError:
        await fill(0.1)
asyncio.create_task(work())
await asyncio.sleep(1)""",
        [ENDS_WITH_LOCK],
    ),
}

NESTED_LOCKS = """\
import asyncio, machine, time
tasks = {}

def start(name):
    tasks[name] = asyncio.create_task(asyncio.Event().wait())

def show():
    print(*sorted(name for name in tasks if not tasks[name].done()), "alive")

async def bystander(go):
    await go.wait()
    start("bystander")

async def main(cluster):
    go = asyncio.Event()
    asyncio.create_task(bystander(go))
    async with cluster.lock("outer"):
        start("outer")
        async with cluster.lock("inner"):
            start("inner")
            go.set()
            machine.Timer(0, mode=0, period=20, callback=lambda timer: start("handler"))
            time.sleep(0.1)
            await asyncio.sleep(0.1)
        show()
    show()
"""
NESTED_OUTPUT = ["bystander handler outer alive", "bystander handler alive"]

_RANDOM_TASKS = """
users = 0

def use(change):
    global users
    users += change
    pump.value(users > 0)

async def work(depth):
    try:
        use(1)
        await random.choice(STARTS + (directly,) if depth else WAITS)(depth - 1)
    finally:
        way = random.randrange(4)
        try:
            if way == 1:
                await asyncio.sleep(0.02)
            elif way == 2:
                await asyncio.wait_for(later(0.01, int), 600)
            elif way == 3:
                time.sleep_ms(20)
        except asyncio.CancelledError:
            if is_cancelled_by_both():
                use(-1)
            raise
        use(-1)

def is_cancelled_by_both():
    # Only CPython counts cancellations.
    return has_cancelled and hasattr(holder, "cancelling") and holder.cancelling() > 1

async def directly(depth):
    await asyncio.create_task(work(depth))

async def with_timeout(depth):
    await asyncio.wait_for(work(depth), 600)

async def gathered(depth):
    await asyncio.gather(work(depth), work(0))

async def forgotten(depth):
    asyncio.create_task(work(depth))
    await forever()

async def cancelled(depth):
    task = asyncio.create_task(work(depth))
    try:
        await asyncio.sleep(random.random())
    finally:
        task.cancel()
    await forever()

async def joined(depth):
    task = asyncio.create_task(work(depth))
    try:
        await forever()
    finally:
        task.cancel()
        await task

async def poll(depth):
    while True:
        await asyncio.sleep(0.005)

async def follow_timer(depth):
    flag = asyncio.ThreadSafeFlag()
    machine.Timer(0, period=30, callback=lambda timer: flag.set())
    while True:
        await flag.wait()

STARTS = with_timeout, gathered, forgotten, cancelled, joined
WAITS = poll, follow_timer, lambda depth: forever()

async def body():
    entered.set()
    await random.choice(STARTS)(random.randrange(3))

entered = asyncio.Event()

async def main(cluster):
    global holder, has_cancelled
    while True:
        entered.clear()
        has_cancelled = False
        holder = asyncio.create_task(hold(cluster.lock("pump", ttl=%r)))
        await entered.wait()
        await asyncio.sleep(%r * random.random())
        if holder.done():
            try:
                await holder
            except asyncio.CancelledError:
                print("gives up")
                return
        if random.randrange(4) == 0:
            raise raftnow.Unavailable("the app starts again")
        has_cancelled = holder.cancel()
        await asyncio.gather(holder, return_exceptions=True)
        time.sleep(0.1)
"""


def source(body: str) -> str:
    """Return an app that runs `body` once inside the lock."""
    return _HEAD + _ONE_BODY % indent(body, 4 * " ")


def random_tasks(longest_s: float, ttl: float | None = None) -> str:
    """Return an app that starts a new random tree of tasks whenever it enters the lock.

    The output is on until the last of them has finished its `finally` block. Within `longest_s`,
    the holder is cancelled or the whole app is stopped. Like the guide's app, this one competes
    again after a LockLost, but not after a CancelledError that it has not caused.

    Against the advice of docs/reference/locks.md, those blocks await before they switch off. A
    needless second cancellation thus leaves the output on. One case is excused: the app and the
    firmware have each cancelled the holder, since neither knows of the other's cancellation.
    """
    return _HEAD + _RANDOM_TASKS % (ttl, longest_s)


def warnings_in(console: str) -> list[str]:
    """Return the warnings about tasks that precede the first LEFT, each as often as it occurs."""
    lines = console.partition(LEFT)[0].splitlines()
    return [text for line in lines for text in (ENDS_WITH_LOCK, DELAYS_RELEASE) if text in line]
