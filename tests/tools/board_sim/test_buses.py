"""I2C, SPI and UART on a simulated node, and the SSD1306 display."""

import errno

import pytest

from raftnow.tools.board_sim.app_modules import Modules
from raftnow.tools.board_sim.circuit import Circuit
from raftnow.tools.board_sim.fake_chip import FakeChip, Surroundings

ADDRESS = 0x3C
# Switches on the charge pump and the display, and sets the upright orientation.
ON = b"\x8d\x14\xaf\xa1\xc8"
# Lights the pixels (0, 0) and (1, 1).
CORNER = b"\x40\x01\x02"


@pytest.fixture
def chip():
    return FakeChip(bytes(6), Circuit(), Surroundings())


@pytest.fixture
def machine(chip):
    return Modules(chip, print).load("machine")


def lit_pixels(chip):
    """Return the (x, y) of each pixel that is lit on the chip's display."""
    [part] = chip.parts.values()
    pixels = set()
    for y, row in enumerate(part.rows):
        # A row is a hexadecimal number with one bit for each of its 128 pixels.
        bits = format(int(row, 16), "0128b")
        pixels.update((x, y) for x, bit in enumerate(bits) if bit == "1")
    return pixels


ALL = {(x, y) for x in range(128) for y in range(64)}


@pytest.mark.parametrize(
    ("commands", "pixels"),
    [
        (b"", {(0, 0), (1, 1)}),
        (b"\xae", set()),  # display off
        (b"\x8d\x10", set()),  # charge pump off
        (b"\xa5", ALL),  # all pixels on
        (b"\xa7", ALL - {(0, 0), (1, 1)}),  # inverted
        (b"\xa0\xc0", {(127, 63), (126, 62)}),  # rotated by 180 degrees
        (b"\xa8\x1f\xc0", {(0, 31), (1, 30)}),  # 32 rows, flipped vertically
        (b"\x41", {(0, 63), (1, 0)}),  # start line 1
        (b"\xd3\x01", {(0, 63), (1, 0)}),  # display offset 1
        # These bytes 0xAE are arguments, so they must not switch the display off.
        (b"\x81\xae\x26\xae\xae\xae\xae\xae\xae", {(0, 0), (1, 1)}),
        # In page addressing mode, data wraps around within the same page.
        (b"\xb2\x0f\x17", {(127, 16), (0, 17)}),
        (b"\x20\x00\x21\x05\x05\x22\x01\x02", {(5, 8), (5, 17)}),  # horizontal, one column
        (b"\x20\x01\x21\x05\x09\x22\x01\x02", {(5, 8), (5, 17)}),  # vertical
        (b"\x20\x01\x21\x05\x09\x22\x01\x01", {(5, 8), (6, 9)}),
    ],
)
@pytest.mark.parametrize("is_one_transfer", [True, False])
def test_display_follows_its_commands(chip, machine, commands, pixels, is_one_transfer):
    i2c = machine.SoftI2C(machine.Pin(22), machine.Pin(21))

    # A transfer begins with a control byte: 0 for a series of command bytes, 0x80 for just one.
    if is_one_transfer:
        i2c.writeto_mem(ADDRESS, 0, ON + commands)
    else:
        # The driver of micropython-lib sends each byte in a transfer of its own.
        for byte in ON + commands:
            i2c.writeto(ADDRESS, bytes([0x80, byte]))

    acknowledged_bytes = i2c.writevto(ADDRESS, [CORNER[:1], bytearray(CORNER[1:])])

    assert acknowledged_bytes == 3
    assert lit_pixels(chip) == pixels


def test_only_the_display_answers_on_i2c(chip, machine):
    i2c = machine.I2C(0)

    assert i2c.scan() == [ADDRESS]
    assert not chip.parts
    with pytest.raises(OSError, match="ENODEV") as caught:
        i2c.readfrom_mem(0x76, 0xD0, 1)
    assert caught.value.errno == errno.ENODEV


def test_transfers_block_the_node_while_their_bits_are_on_the_wire(chip, machine):
    def result_and_ms(call, *arguments):
        """Return the result of the call, and for how many ms it has blocked the node."""
        chip.held_us = 0
        return call(*arguments), round(chip.held_us / 1000)

    # A byte takes 9 bits on I2C, and 8 bits on SPI.
    assert result_and_ms(machine.I2C(1, freq=100_000).writeto, ADDRESS, bytes(999)) == (999, 90)
    assert result_and_ms(machine.SPI(1, baudrate=80_000).read, 100) == (bytes(100), 10)

    # A UART read blocks until its timeout. A write blocks until the rest of its data fits into the
    # buffer.
    uart = machine.UART(1, 10_000, tx=17, rx=16, timeout=7)
    assert result_and_ms(uart.readline) == (None, 7)
    assert result_and_ms(uart.write, "fits") == (4, 0)
    assert not uart.txdone()
    assert result_and_ms(uart.write, bytes(400)) == (400, 20)


@pytest.mark.parametrize(("bus", "number"), [("I2C", 2), ("SPI", 0), ("UART", 3)])
def test_a_bus_that_the_chip_lacks_is_rejected(machine, bus, number):
    with pytest.raises(ValueError, match="exist"):
        getattr(machine, bus)(number)
