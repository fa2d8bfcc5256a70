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
SENSOR = 0x76  # I2C address
DISPLAY = 0x3C  # I2C address
PERIOD_S = 10


async def measure(cluster, sensor):
    name = cluster.node.name
    while True:
        temperature, pressure, humidity = sensor.read_compensated_data()
        readings = {
            "temperature/" + name: round(temperature / 100, 1),  # degrees Celsius
            "humidity/" + name: round(humidity / 1024),  # percent
            "pressure/" + name: round(pressure / 25600),  # hPa
        }
        await cluster.update(readings)
        await asyncio.sleep(PERIOD_S)


async def show(cluster, display):
    while True:
        display.fill(0)
        for row, (key, degrees) in enumerate(await cluster.items("temperature/", stale=True)):
            name = key.split("/")[1]
            humidity = await cluster.get("humidity/" + name, 0, stale=True)
            pressure = await cluster.get("pressure/" + name, 0, stale=True)
            display.text(name, 0, 22 * row)
            display.text("%.1fC %d%% %d" % (degrees, humidity, pressure), 0, 22 * row + 10)
        display.show()  # Blocks the node for 23 ms.
        await asyncio.sleep(1)


async def main(cluster):
    i2c = I2C(0, scl=Pin(SCL), sda=Pin(SDA))
    addresses = i2c.scan()
    if DISPLAY in addresses:
        asyncio.create_task(show(cluster, SSD1306_I2C(128, 64, i2c)))
    if SENSOR in addresses:
        await measure(cluster, BME280(i2c=i2c))
