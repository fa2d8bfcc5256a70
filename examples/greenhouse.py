"""A greenhouse: each bed's node measures its soil, and one of two nodes runs the pump.

Each day from the time "start", for as many "hours", the pump runs in short pulses while a bed is
drier than "limit". Change these keys as in `raftnow set start 05:30`. While the nodes do not know
the time (`raftnow time set`), they water by moisture alone. If a bed stays dry, only the size of
the tank limits the water.

A node whose name begins with "pump_" can run the pump, and every other node is a bed. Name a board
with `raftnow flash --name pump_a`. In the demo, use `--nodes pump_a,pump_b,east,west`, and
`raftnow set hours 24`.

The pins are for a plain ESP32. Wire the PUMP pins so that the pump runs if either is high (OR).
Give each TANK pin a float switch of its own, which connects it to ground while the tank has water.
A loose wire then counts as a dry tank. In the demo, Shift-click each `tank` to fill it. To get a
message when it is dry, and when a bed's sensor fails:

    raftnow monitor --notify URL --watch "alert/*" --expect soil/east --expect soil/west

For Home Assistant, add these lines under [gateway] in cluster.toml:

    entities.start.component = "time"
    entities.hours = { component = "number", min = 0, max = 24, unit_of_measurement = "h" }
    entities.limit = { component = "number", min = 0, max = 100, unit_of_measurement = "%" }
    entities.pumping = { component = "binary_sensor", device_class = "running" }
    entities."soil/*" = { component = "sensor", unit_of_measurement = "%" }
    entities."alert/*".component = "sensor"
"""

import asyncio

from machine import ADC, Pin

import raftnow

PUMP = 4
TANK = 26
SOIL = 34  # Pull it down with 1 megaohm, so that a loose wire reads 0.
# What a capacitive sensor reads in air and in water. Measure yours.
IN_AIR = 52000
IN_WATER = 20000
DEFAULTS = {"start": "06:00", "hours": 4, "limit": 40}
# Beyond these, in percent, the sensor has come out of the soil, or its wire is loose.
DRIEST = 5
WETTEST = 130
MEASURES_S = 10
WATER_S = 5
SOAK_S = 30  # The water takes a while to reach the sensors.
NOT_WRITTEN = raftnow.Unavailable, raftnow.Indeterminate, raftnow.Rejected


async def measure(cluster):
    """Report this bed's moisture in percent. The key expires if the node or its sensor fails."""
    sensor = ADC(Pin(SOIL), atten=ADC.ATTN_11DB)
    while True:
        reading = sorted(sensor.read_u16() for _ in range(9))[4]  # The median ignores spikes.
        percent = 100 * (IN_AIR - reading) // (IN_AIR - IN_WATER)
        if DRIEST <= percent <= WETTEST:
            try:
                await cluster.set("soil/" + cluster.node.name, percent, ttl=3 * MEASURES_S)
            except NOT_WRITTEN:
                pass
        await asyncio.sleep(MEASURES_S)


async def report(cluster, key, value):
    """Set `key`, or delete it if `value` is None. Only a change is written, to spare the flash."""
    try:
        if await cluster.get(key, stale=True) != value:
            await cluster.update({key: value})
    except NOT_WRITTEN:
        pass


def parse(key, value):
    """Return a setting as a number, with "start" in minutes. Return None if it is not valid."""
    try:
        if key == "start":
            hour, minute = map(int, value.split(":")[:2])
            return 60 * hour + minute if 0 <= hour < 24 and 0 <= minute < 60 else None
        return value if 0 <= value <= (24 if key == "hours" else 100) else None
    except (AttributeError, TypeError, ValueError):
        return None


async def read_settings(cluster):
    """Return {key: number}. A missing setting is created, and a bad one raises an alarm."""
    settings = {}
    problem = None
    for key, default in DEFAULTS.items():
        if await cluster.get(key, stale=True) is None:
            try:
                await cluster.cas(key, None, default)
            except NOT_WRITTEN:
                pass
        settings[key] = parse(key, await cluster.get(key, default, stale=True))
        if settings[key] is None:
            settings[key] = parse(key, default)
            problem = f"{key} is not valid, so {default} applies"
    await report(cluster, "alert/settings", problem)
    return settings


async def needs_water(cluster):
    settings = await read_settings(cluster)
    now = cluster.localtime()
    if now is not None:
        minutes_since_start = (60 * now[3] + now[4] - settings["start"]) % (24 * 60)
        if minutes_since_start >= 60 * settings["hours"]:
            return False
    limit = settings["limit"]
    return any(percent < limit for _, percent in await cluster.items("soil/", stale=True))


async def report_tank(cluster, has_water):
    alarm = None if has_water else "the tank is dry, or its switch is loose"
    await report(cluster, "alert/tank", alarm)


async def pulse(pump, tank):
    """Run the pump for WATER_S, or until the tank is dry."""
    pump.on()
    for _ in range(10 * WATER_S):
        if not tank.value():
            await asyncio.sleep(0.1)
    pump.off()


async def water(cluster):
    """Run the pump while this node has the lock. If it fails, the other pump node takes over."""
    pump = cluster.output(Pin(PUMP, Pin.OUT, value=0), lock="pump")
    tank = Pin(TANK, Pin.IN, Pin.PULL_UP)  # low while it has water
    while True:
        try:
            async with cluster.lock("pump"):
                while True:
                    await asyncio.sleep(1)
                    await report(cluster, "pumping", False)  # The last holder may have failed.
                    await report_tank(cluster, not tank.value())
                    if await needs_water(cluster) and not tank.value():
                        await report(cluster, "pumping", True)
                        await pulse(pump, tank)
                        await report(cluster, "pumping", False)
                        await report_tank(cluster, not tank.value())
                        await asyncio.sleep(SOAK_S)
        except raftnow.LockLost:
            print("lost the pump")


async def main(cluster):
    job = water if cluster.node.name.startswith("pump_") else measure
    await job(cluster)
