"""The peripherals of simulated nodes: how they are drawn, and how the mouse operates them."""

import pytest
from PyQt6.QtCore import Qt

from raftnow.tools.demo.demo import Demo
from tests.host_ui.viewer.user import LEFT, areas, click, message_boxes

SHIFT = Qt.KeyboardModifier.ShiftModifier
PARTS_PER_NODE = 7
ALL_PARTS = b"""
import asyncio, dht, neopixel
from machine import ADC, I2C, PWM, Pin
async def main(cluster):
    button, lamp = Pin(0, Pin.IN, Pin.PULL_UP), Pin(2, Pin.OUT)
    knob, room, buzzer = ADC(Pin(34)), dht.DHT22(Pin(4)), PWM(Pin(13), freq=440, duty_u16=0)
    neopixel.NeoPixel(Pin(5), 3).fill((9, 9, 9))
    I2C(sda=21).writeto_mem(0x3C, 0, b"\\x8d\\x14\\xaf\\xa1\\xc8")
    I2C(sda=21).writeto_mem(0x3C, 0x40, b"\\xff" * 64)  # the top left corner
    room.measure()  # only once, because it takes longer than a click
    while True:
        lamp.value(not button.value())
        buzzer.duty_u16(knob.read_u16())
        await asyncio.sleep(0.05)
"""


@pytest.fixture
def window(open_window, tmp_path, qtbot):
    with Demo(3, app={"app": ALL_PARTS}, file=tmp_path / "cluster.toml") as demo:
        window = open_window(demo)
        window.commands.by_name["real time"].trigger()
        # In a window of this size, seven parts are drawn large enough to aim at.
        window.resize(1920, 1080)
        qtbot.waitUntil(lambda: len(areas(window)) == 3 * PARTS_PER_NODE)
        # Let the nodes move to their positions.
        qtbot.wait(300)
        yield window


def part_field(window, node, kind, pin, field):
    """Return the field `field` of a part that the window shows."""
    _, part = areas(window)[node, kind, pin]
    return getattr(part, field)


@pytest.mark.costly
def test_a_click_presses_a_button_and_shift_keeps_it_pressed(window, qtbot):
    """On each node, the app lights the lamp at pin 2 while the button at pin 0 is pressed."""

    def lamp_level():
        return part_field(window, 2, "lamp", 2, "level")

    # A plain click presses the button of node 2, and releases it again.
    click(window, qtbot, 2, "button", 0)
    qtbot.waitUntil(lamp_level)
    qtbot.waitUntil(lambda: not lamp_level())

    # With Shift, the button stays pressed until the next click.
    click(window, qtbot, 2, "button", 0, modifier=SHIFT)
    qtbot.waitUntil(lamp_level)

    qtbot.wait(500)
    assert lamp_level()
    assert not part_field(window, 1, "lamp", 2, "level")

    click(window, qtbot, 2, "button", 0)
    qtbot.waitUntil(lambda: not lamp_level())

    # The command "press" presses the button of the selected node.
    window.navigation.select(3)
    window.commands.by_name["press"].trigger()
    qtbot.waitUntil(lambda: part_field(window, 3, "lamp", 2, "level"))


@pytest.mark.costly
def test_display_shows_its_pixels_and_app_reads_the_value_of_a_slider(window, qtbot):
    def is_lit(across, down):
        """Return whether the display is bright at these fractions of its width and height."""
        picture = window.topology.grab().toImage()
        box, _ = areas(window)[1, "display", 21]  # node, kind of part, pin
        x = box.left() + across * box.width()
        y = box.top() + down * box.height()
        return picture.pixelColor(round(x), round(y)).lightness() > 127

    # The app lights the top left of the display.
    qtbot.waitUntil(lambda: is_lit(0.25, 0.1) and not is_lit(0.75, 0.1) and not is_lit(0.25, 0.9))

    # The app copies the slider's position to a PWM output at pin 13, which is drawn as a lamp.
    click(window, qtbot, 1, "slider", 34, share=0.25)
    qtbot.waitUntil(lambda: 0.1 < part_field(window, 1, "lamp", 13, "level") < 0.4)

    # Three quarters along its scale, the thermometer at pin 4 is between 30 and 40 degrees.
    click(window, qtbot, 1, "thermometer", 4, share=0.75)
    qtbot.waitUntil(lambda: 30 < part_field(window, 1, "thermometer", 4, "value") < 40)


@pytest.mark.costly
def test_killed_node_shows_no_peripherals(window, qtbot):
    window.faults.inject("kill 1")
    qtbot.waitUntil(lambda: len(areas(window)) == 2 * PARTS_PER_NODE)


def test_part_that_cannot_be_drawn_is_left_out(open_window, tmp_path, qtbot):
    app = ALL_PARTS.replace(b"Pin(5), 3)", b"Pin(5), 3, bpp=2)")
    with Demo(1, app={"app": app}, file=tmp_path / "cluster.toml") as demo:
        window = open_window(demo)
        qtbot.waitUntil(lambda: len(areas(window)) == PARTS_PER_NODE - 1)


@pytest.mark.costly
def test_button_is_released_although_the_view_was_paused_while_it_was_down(window, qtbot):
    box, _ = areas(window)[2, "button", 0]
    qtbot.mousePress(window.topology, LEFT, pos=box.center().toPoint())
    qtbot.waitUntil(lambda: part_field(window, 2, "lamp", 2, "level"))

    window.player.toggle()
    qtbot.mouseRelease(window.topology, LEFT, pos=box.center().toPoint())
    window.player.go_live()

    qtbot.waitUntil(lambda: not part_field(window, 2, "lamp", 2, "level"))


@pytest.mark.costly
def test_button_of_a_paused_view_says_why_it_does_nothing(window, qtbot):
    window.player.toggle()
    click(window, qtbot, 2, "button", 0)

    assert ["press End" in text for text in message_boxes(window)] == [True]
