"""Simulated sensors for examples/weather, for the option `--hardware` of the demo."""

import struct

ADDRESS = 0x76

# The addresses of the sensor's registers.
CALIBRATION = 0x88
CHIP_ID = 0xD0
HUMIDITY_CALIBRATION = 0xE1
READINGS = 0xF7


class BME280:
    """A BME280 as its I2C bus sees it. Its calibration makes the datasheet's formulas linear.

    Each argument is a function that returns the current value, such as a slider.
    """

    def __init__(self, celsius, percent, hpa):
        self.celsius = celsius
        self.percent = percent
        self.hpa = hpa
        self._register = 0

    def write(self, data: bytes) -> None:
        """Select the register for the next read. Settings have no effect."""
        if data:
            self._register = data[0]

    def read(self, count: int) -> bytes:
        registers = bytearray(256)
        registers[CHIP_ID] = 0x60
        struct.pack_into("<HhhH", registers, CALIBRATION, 16384, 16384, 0, 31250)  # T1 to T3, P1
        struct.pack_into("<h", registers, HUMIDITY_CALIBRATION, 256)  # H2
        pressure = 2**20 - round(500 * self.hpa())
        temperature = 2**18 + round(5120 * self.celsius())
        humidity = round(256 * self.percent())
        # Pressure and temperature each take the top 20 bits of three bytes. Humidity takes two.
        readings = pressure << 44 | temperature << 20 | humidity
        struct.pack_into(">Q", registers, READINGS, readings)
        return bytes(registers[self._register :][:count])


def attach(board) -> None:
    """Give the first three nodes a sensor, but not the tutorial's fan. All nodes have a display."""
    if board.id <= 3 and board.name != "fan":
        celsius = board.slider("celsius", 16 + 2.5 * board.id, -10, 50)
        percent = board.slider("humidity", 70 - 8 * board.id, 0, 100)
        board.i2c[ADDRESS] = BME280(celsius, percent, hpa=lambda: 1013)
