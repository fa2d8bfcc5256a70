"""Apps that call time.sleep. Simulated nodes and virtual boards run the same ones."""

from tests.rigs.common import lock_apps

# The example from MicroPython's quick reference for the ESP32, inside a loop.
DS18B20 = """
from machine import Pin
import onewire
import time, ds18x20

async def main(cluster):
    ow = onewire.OneWire(Pin(12))
    ds = ds18x20.DS18X20(ow)
    roms = ds.scan()
    while True:
        ds.convert_temp()
        time.sleep_ms(750)
        for rom in roms:
            print(ds.read_temp(rom))
"""

BARE_EXCEPT = """
import time
async def main(cluster):
    print("BEGINS")
    while True:
        try:
            time.sleep(1)
        except:
            pass
"""

FLOAT = """
import asyncio, time
async def main(cluster):
    try:
        for ms in range(100, 105):
            try:
                time.sleep_ms(ms / 2)
            except TypeError:
                await asyncio.sleep(0.1)
            else:
                return
        print("REJECTED")
    finally:
        print("ENDS")
"""

# The key expires while `main` sleeps.
WATCHES = """
import asyncio, time
woke = []

async def watch(cluster):
    async for _, value in cluster.watch("key"):
        if value is None:
            late_ms = time.ticks_diff(time.ticks_ms(), woke[0])
            print("DELAYED" if late_ms > 20 else "AT ONCE", "DONE")

async def main(cluster):
    await cluster.set("key", 1, ttl=1)
    asyncio.create_task(watch(cluster))
    await asyncio.sleep(0.05)
    time.sleep(2)
    woke.append(time.ticks_ms())
    await asyncio.sleep(10)
"""

# Sleeps inside a timer's handler, where no other timer can interrupt it.
HANDLER_SLEEPS = lock_apps.source("careful").replace(
    "pump.on()",
    "pump.on(); machine.Timer(0).init(period=1500, callback=lambda timer: time.sleep(10))",
)
# The ways to wait in a handler for which docs/reference/locks.md promises force.
HANDLER_WAITS = {
    "sleeps": "time.sleep(10)",
    "sleeps briefly": "[time.sleep_ms(5) for _ in range(2000)]",
    "socket": "__import__('socket').socket(2, 2).recv(1)",  # a UDP socket that gets nothing
}

# Each node holds its own lock, so the leader always holds one. `%s` is the body of an endless loop.
EACH_HOLDS_A_LOCK = (
    lock_apps.source("careful")
    .replace('lock("pump"', "lock(cluster.node.name")
    .replace("pump.on()", "pump.on(); print('HOLDS')")
    .replace("await forever()", "while True: %s")
)

# The task that holds the lock only awaits, while another task of the app reads a sensor.
_STARTS_SENSOR = lock_apps.source("careful").replace("pump.on()", "pump.on(); start_sensor()")
_SENSOR = """
async def sensor(ms):
    while True:
        time.sleep_ms(ms)
        await asyncio.sleep(0)

def start_sensor():
    %s
"""
_WITH_SENSOR = _STARTS_SENSOR + _SENSOR
KEEPS_MEASURING = _WITH_SENSOR % "asyncio.create_task(sensor(%d))"
MEASURES_WHILE_LEAVING = (_WITH_SENSOR % "pass").replace(
    "  pump.off()", "  pump.off(); asyncio.create_task(sensor(750)); await asyncio.sleep(0.02)"
)

# Tries each way to sleep, and checks whether the node has kept running meanwhile. For that it reads
# the Raft core's clock, which advances only when the node runs.
SPELLINGS = """
from time import *
from time import sleep as imported
import asyncio, machine, time, utime

def check(cluster, name, ms, wait):
    began, core_ms = ticks_ms(), cluster._raft.now_ms
    wait()
    late = ticks_diff(ticks_ms(), began) - ms
    print(name, "runs" if cluster._raft.now_ms > core_ms else "waits", 0 <= late <= ms // 2)

def nested(calls):
    return nested(calls - 1) if calls > 1 else sleep_ms(60)

async def other_task():
    print("other task")

async def main(cluster):
    await cluster.set("ready", 1)
    asyncio.create_task(other_task())
    check(cluster, "sleep", 200, lambda: time.sleep(0.2))
    check(cluster, "utime", 200, lambda: utime.sleep_ms(200))
    check(cluster, "imported", 200, lambda: imported(0.2))
    check(cluster, "star", 200, lambda: sleep_ms(200))
    check(cluster, "loop", 200, lambda: [sleep_ms(5) for _ in range(40)])
    await asyncio.sleep(0.1)
    check(cluster, "short", 5, lambda: sleep_ms(5))
    check(cluster, "6 calls deep", 60, lambda: nested(4))
    await asyncio.sleep(0.1)
    check(cluster, "20 calls deep", 60, lambda: nested(18))
    await asyncio.sleep(0.1)
    handled = []
    def handler(timer):
        check(cluster, "handler", 60, lambda: sleep_ms(60))
        handled.append(1)
    for wait in (lambda: sleep_ms(100), lambda: sleep_us(5000)):
        machine.Timer(0).init(mode=machine.Timer.ONE_SHOT, period=1, callback=handler)
        wait()
        await asyncio.sleep(0.1)
    print("handled", len(handled))
"""
SPELLINGS_OUTPUT = [
    "sleep runs True",
    "utime runs True",
    "imported runs True",
    "star runs True",
    "loop runs True",
    "other task",
    "short waits True",
    "6 calls deep runs True",
    "20 calls deep waits True",
    "handler waits True",
    "handler waits True",
    "handled 2",
]
