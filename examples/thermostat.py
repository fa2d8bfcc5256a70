"""One thermostat for the whole house: each board heats its room to the same temperature.

Turn the knob of any board to set the temperature. A lamp represents each board's heater. A node
that loses contact with the others keeps using the last temperature that was set.
"""

import asyncio

from ds18x20 import DS18X20
from machine import ADC, Pin
from onewire import OneWire

HEATER, SENSOR, KNOB = 2, 4, 34  # GPIOs; only some ADC pins work while Wi-Fi is on
COLDEST, WARMEST = 10, 30  # degrees at the two ends of the knob
MEASURES_S = 1


async def main(cluster):
    heater = Pin(HEATER, Pin.OUT, value=0)
    knob = ADC(Pin(KNOB), atten=ADC.ATTN_11DB)
    sensor = DS18X20(OneWire(Pin(SENSOR)))
    rom = sensor.scan()[0]

    def knob_degrees():
        return COLDEST + round(knob.read_u16() * (WARMEST - COLDEST) / 65535)

    before = knob_degrees()
    try:
        while True:
            sensor.convert_temp()
            await asyncio.sleep(MEASURES_S)
            if knob_degrees() != before and cluster.has_quorum:
                before = knob_degrees()
                await cluster.set("goal", before)
            heater.value(sensor.read_temp(rom) < await cluster.get("goal", COLDEST, stale=True))
    finally:  # the app was replaced or has failed
        heater.off()
