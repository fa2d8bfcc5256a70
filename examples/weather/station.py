"""A weather station: nodes with a BME280 measure, and nodes with an SSD1306 show all readings.

It needs two drivers in a folder `lib` beside this file: bme280.py and ssd1306.py, from the packages
micropython-bme280 and micropython-ssd1306 on PyPI. `make demo EXAMPLE=weather` fetches them, and
starts the demo. docs/how-to/home-assistant.md shows the readings in Home Assistant.
"""

import asyncio

from bme280 import BME280  # type: ignore[the user installs it]
from machine import I2C, Pin
from ssd1306 import SSD1306_I2C  # type: ignore[the user installs it]

SCL = 22
SDA = 21
DISPLAY = 0x3C  # I2C address
PERIOD_S = 10


def read_sensor(i2c):
    """Return (degrees Celsius, percent, hPa). Each is None if no sensor answers."""
    try:
        temperature, pressure, humidity = BME280(i2c=i2c).read_compensated_data()
    except OSError:
        return None, None, None
    return round(temperature / 100, 1), round(humidity / 1024), round(pressure / 25600)


async def measure(cluster, i2c):
    name = cluster.node.name
    while True:
        degrees, percent, hpa = read_sensor(i2c)
        readings = {
            "temperature/" + name: degrees,
            "humidity/" + name: percent,
            "pressure/" + name: hpa,
        }
        # Writing None deletes a key, so an unplugged sensor leaves no old readings behind.
        if degrees is not None or await cluster.get("temperature/" + name, stale=True) is not None:
            await cluster.update(readings)
        await asyncio.sleep(PERIOD_S)


async def show(cluster, display):
    while True:
        display.fill(0)
        online = [node.name for node in cluster.nodes if node.online]
        row = 0
        for key, degrees in await cluster.items("temperature/", stale=True):
            name = key.split("/")[1]
            if name not in online:
                continue
            humidity = await cluster.get("humidity/" + name, 0, stale=True)
            pressure = await cluster.get("pressure/" + name, 0, stale=True)
            display.text(name, 0, 22 * row)
            display.text("%.1fC %d%% %d" % (degrees, humidity, pressure), 0, 22 * row + 10)
            row += 1
        display.show()  # Blocks the node for 23 ms.
        await asyncio.sleep(1)


async def main(cluster):
    i2c = I2C(0, scl=Pin(SCL), sda=Pin(SDA))
    if DISPLAY in i2c.scan():
        asyncio.create_task(show(cluster, SSD1306_I2C(128, 64, i2c)))
    await measure(cluster, i2c)
