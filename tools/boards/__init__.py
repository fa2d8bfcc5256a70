"""Real boards: how to flash, update and manage them.

Boards on USB:
    flash.py        makes a cluster of new boards
    update.py       gives all boards new firmware, one at a time
    secret_rotation.py
                    rotates the cluster secret
    ports.py        finds the serial ports with boards
    chip.py         a chip's bootloader, through esptool: reads and writes its flash
    serial.py       a board that runs MicroPython, through mpremote: files, code, restarts
    provision.py    the files and the config of one board
    measure.py      measures how fast a board is; measure_on_board.py runs there
    reporter.py     shows progress, and asks questions

Images of MicroPython:
    images.py       gets them: from a file, the cache, or the official release
    partitions.py   the partition table
    firmware.py     an official image with our firmware in it
    freeze.py       puts modules into an image; application.py reads and changes it

A running cluster:
    source.py       finds mistakes in a user's app; apps.py sends it to the boards
    patch.py        sends changed modules of the firmware by radio
    status.py       shows what is wrong, and what to do
    radio.py        shows how well the boards hear each other
    backup.py       saves the store in a file, and restores it
    recovery.py     goes on with a few boards if most are gone
"""

from collections.abc import Iterator

from raftnow.host_ui.client.errors import UserError


class BoardError(UserError):
    """An error that a user can solve; the text says how."""


class ImageError(BoardError):
    """We cannot use this image of MicroPython; the text says which ones work."""

    def __init__(
        self,
        why: str,
        instead: str = "raftnow works with the official images of MicroPython v1.27.0 for the"
        " ESP32, S2, S3, C3, C5 and C6, from micropython.org/download",
    ):
        super().__init__("%s: %s" % (why, instead))


def table(rows: list[list]) -> Iterator[str]:
    """The lines of a table with these `rows`."""
    widths = [max(len(str(cell)) for cell in column) for column in zip(*rows, strict=True)]
    for row in rows:
        cells = ["%*s" % (width, cell) for width, cell in zip(widths, row, strict=True)]
        yield "  ".join(cells).rstrip()
