"""An app for `make ram` with a sensor, a display and a web server. It receives no requests."""

import asyncio

from bme280 import BME280
from machine import I2C
from microdot import Microdot
from ssd1306 import SSD1306_I2C


async def main(cluster: object) -> None:
    i2c = I2C(0)
    sensor = BME280(i2c=i2c)
    display = SSD1306_I2C(128, 64, i2c)
    server = Microdot()

    @server.get("/")
    async def readings(request: object) -> list:
        return list(sensor.read_compensated_data())

    @server.post("/text")
    async def show(request: object) -> None:
        display.text(request.body, 0, 0)

    # Only loads the server's modules. The board has no network, so the server must not start. The
    # sleep below outlasts the measurement.
    starting = asyncio.start_server(server.handle_request, "0.0.0.0", 80)
    await asyncio.sleep(3600)
    await starting
