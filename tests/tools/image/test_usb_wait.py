"""The shorter wait for a host that has closed its port, in the real code of the USB-Serial-JTAG."""

import pytest

from raftnow.tools.image import images, usb_wait
from raftnow.tools.image.application import Application
from raftnow.tools.image.freeze import freeze
from tests.rigs.chip.interpreter import OfficialInterpreter, with_firmware
from tests.rigs.chip.usb_serial_jtag import UsbSerialJtag

pytestmark = pytest.mark.needs("images")

PATCHED = "ESP32-C3", "ESP32-C5", "ESP32-C6"
PRINTS = b"""
import time
times_ms = []
for _ in range(3):
    began = time.ticks_ms()
    print("21.5 degrees")
    times_ms.append(time.ticks_diff(time.ticks_ms(), began))
    time.sleep_ms(1000)
print(*times_ms)
"""


@pytest.mark.parametrize("chip", images.KINDS)
@pytest.mark.costly
def test_long_wait_is_found_exactly_once_and_is_gone_after_freezing(chip):
    _, application = images.get(images.KINDS[chip]).application

    assert len(usb_wait.find(Application(application))) == (1 if chip in PATCHED else 0)
    assert usb_wait.find(Application(freeze(application, {}))) == []


@pytest.mark.costly
def test_image_without_that_instruction_keeps_its_code():
    _, application = images.get(images.KINDS["ESP32-C3"]).application
    image = Application(application)
    ((address, _),) = usb_wait.find(image)
    image.write(address, b"mine")

    frozen = Application(freeze(image.pack(), {}))

    assert frozen.read(address, "4s") == (b"mine",)


@pytest.mark.slow
def test_closing_the_port_stalls_one_print_for_at_most_50_ms():
    application = with_firmware({"prints.py": PRINTS})
    with OfficialInterpreter(application) as chip:
        usb = UsbSerialJtag(chip, application)

        def print_times_ms(is_host_reading):
            usb.is_host_reading = is_host_reading
            return [int(word) for word in chip.run("prints").split()[-3:]]

        assert print_times_ms(is_host_reading=True) == [0, 0, 0]
        first_ms, *later_ms = print_times_ms(is_host_reading=False)

    assert 0 < first_ms <= usb_wait.STALL_MS <= 50
    assert later_ms == [0, 0]
