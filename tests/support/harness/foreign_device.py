"""A serial device that is on USB in every test, and that no command may open.

It is a Zigbee stick with the same USB-to-serial chip as many boards. Opening its port resets it.
"""

import errno

import pytest
import serial
from serial.tools.list_ports_common import ListPortInfo

STICK = ListPortInfo("/dev/ttyZIGBEE", skip_link_detection=True)
STICK.vid = 0x10C4
STICK.pid = 0xEA60
STICK.location = "9-9"
STICK.serial_number = "a1b2c3d4e5f6"
STICK.product = "Sonoff Zigbee 3.0 USB Dongle Plus"

_attempts: list[str] = []


@pytest.fixture(autouse=True, scope="session")
def only_a_foreign_device():
    """Replace the user's serial ports with the STICK. Rigs that list more ports must include it."""
    real_serial = serial.serial_for_url

    def serial_for_url(name, *arguments, **options):
        if name == STICK.device:
            _attempts.append(name)
            raise serial.SerialException(errno.EBUSY, "could not open port")
        return real_serial(name, *arguments, **options)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("serial.tools.list_ports.comports", lambda: [STICK])
        patch.setattr(serial, "serial_for_url", serial_for_url)
        yield


@pytest.fixture(autouse=True)
def foreign_device_stays_closed():
    """Fail the test afterwards, because a command or a thread might swallow an exception."""
    yield
    count = len(_attempts)
    _attempts.clear()
    assert not count, f"the port of a Zigbee stick was opened {count} times"
