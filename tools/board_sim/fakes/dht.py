"""Fake `dht`: temperature and humidity sensors."""

import time

import _chip
import _pin

# drivers/dht/dht.c waits for 250 ms and 18 ms, and then reads 40 bits of about 0.1 ms each.
_MEASURE_US = 272_000


class DHTBase:
    """A sensor at `pin`. The user sets its temperature, and its humidity is always 50 %."""

    def __init__(self, pin: _pin.Pin | int) -> None:
        self._number = _pin.claim(pin, is_output=True)  # The chip begins each measurement.
        self.pin = pin
        self._celsius = 0
        self._percent = 0
        # The first reading registers the sensor as a part of the board.
        self._ambient_celsius()

    def _ambient_celsius(self) -> float:
        return _chip.read_input(self._number, "thermometer", 21.0)

    def measure(self) -> None:
        time.sleep_us(_MEASURE_US)
        self._celsius = self._ambient_celsius()
        self._percent = 50


class DHT11(DHTBase):
    """A sensor with a resolution of one degree and one percent."""

    def temperature(self) -> float:
        return int(self._celsius)

    def humidity(self) -> float:
        return self._percent


class DHT22(DHTBase):
    """A sensor with a resolution of a tenth of a degree."""

    def temperature(self) -> float:
        return round(self._celsius, 1)

    def humidity(self) -> float:
        return float(self._percent)
