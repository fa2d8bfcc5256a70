"""One thermostat for the whole house: each board heats its room to the same temperature.

Turn the knob of any board to set the temperature. A lamp stands for the heater of each board. If a
node loses contact to the others, it continues with the last temperature that was set.
"""

import asyncio

from ds18x20 import DS18X20
from machine import ADC, Pin
from onewire import OneWire

from raftnow.raft.message import STALE

HEATER, SENSOR, KNOB = 2, 4, 34  # pins; only some pins can measure a knob while Wi-Fi is on
GOAL = 0  # key in the store
COLDEST, WARMEST = 10, 30  # degrees at the two ends of the knob
MEASURES_S = 1


async def main(cluster):
    heater = Pin(HEATER, Pin.OUT, value=0)
    knob = ADC(Pin(KNOB), atten=ADC.ATTN_11DB)
    sensor = DS18X20(OneWire(Pin(SENSOR)))
    rom = sensor.scan()[0]
    before = None
    try:
        while True:
            sensor.convert_temp()
            await asyncio.sleep(MEASURES_S)
            wish = COLDEST + round(knob.read_u16() * (WARMEST - COLDEST) / 65535)
            if wish != before:  # the knob was turned, or this board has just started
                if before is not None:
                    await cluster.set(GOAL, wish)
                before = wish
            heater.value(sensor.read_temp(rom) < await cluster.get(GOAL, STALE))
    finally:  # the app is replaced, or has failed
        heater.off()
