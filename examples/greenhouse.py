"""A greenhouse: each bed's node measures its soil, and one of two nodes runs the pump.

The pump runs in short pulses while a bed is drier than the key "limit", as in `raftnow set limit
45`. If a bed stays dry, only the size of the tank limits the water. A node whose name begins with
"pump_" can run the pump, and every other node is a bed. Name a board with `raftnow flash --name
pump_a`. In the demo, use `--nodes pump_a,pump_b,east,west`.

The pins are for a plain ESP32. Wire the PUMP pins so that the pump runs if either is high (OR).
Give each TANK pin a float switch of its own, which connects it to ground while the tank has water.
A loose wire then counts as a dry tank. In the demo, Shift-click each `tank` to fill it. To get a
message when it is dry, and when a bed's sensor fails:

    raftnow monitor --notify URL --watch "alert/*" --expect soil/east --expect soil/west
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
DEFAULT_LIMIT = 40  # percent
# Beyond these, in percent, the sensor has come out of the soil, or its wire is loose.
DRIEST = 5
WETTEST = 130
MEASURES_S = 10
WATER_S = 5
SOAK_S = 30  # The water takes a while to reach the sensors.
NO_MAJORITY = raftnow.Unavailable, raftnow.Indeterminate


async def measure(cluster):
    """Report this bed's moisture in percent. The key expires if the node or its sensor fails."""
    sensor = ADC(Pin(SOIL), atten=ADC.ATTN_11DB)
    while True:
        reading = sorted(sensor.read_u16() for _ in range(9))[4]  # The median ignores spikes.
        percent = 100 * (IN_AIR - reading) // (IN_AIR - IN_WATER)
        if DRIEST <= percent <= WETTEST:
            try:
                await cluster.set("soil/" + cluster.node.name, percent, ttl=3 * MEASURES_S)
            except NO_MAJORITY:
                pass
        await asyncio.sleep(MEASURES_S)


async def is_a_bed_dry(cluster):
    limit = await cluster.get("limit", DEFAULT_LIMIT, stale=True)
    return any(percent < limit for _, percent in await cluster.items("soil/", stale=True))


async def report_tank(cluster, has_water):
    """Raise the alarm, or end it. Only a change is written, which spares the flash."""
    has_alarm = await cluster.get("alert/tank", stale=True) is not None
    try:
        if has_water and has_alarm:
            await cluster.delete("alert/tank")
        elif not has_water and not has_alarm:
            await cluster.set("alert/tank", "the tank is dry, or its switch is loose")
    except NO_MAJORITY:
        pass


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
                    await report_tank(cluster, not tank.value())
                    if not tank.value() and await is_a_bed_dry(cluster):
                        await pulse(pump, tank)
                        await report_tank(cluster, not tank.value())
                        await asyncio.sleep(SOAK_S)
        except raftnow.LockLost:
            print("lost the pump")


async def main(cluster):
    job = water if cluster.node.name.startswith("pump_") else measure
    await job(cluster)
