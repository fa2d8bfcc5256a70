"""Tools that flash, update and manage real boards.

Boards connected by USB:
    flash.py            creates a cluster from new boards
    update.py           performs a rolling firmware update
    secret_rotation.py  rotates the cluster secret
    recovery.py         recovers from a permanent loss of quorum
    ports.py            finds the serial ports of boards
    chip.py             reads and writes flash through the bootloader (esptool)
    serial.py           accesses files and runs code through the MicroPython REPL (mpremote)
    provision.py        installs one board's files and config
    measure.py          benchmarks a board, by running measure_on_board.py on it
    reporter.py         shows progress and asks for confirmation

MicroPython images:
    images.py           loads an image from a file, the cache or micropython.org
    partitions.py       encodes and decodes the partition table
    firmware.py         builds an official image with the raftnow firmware frozen in
    freeze.py           freezes modules into an image
    application.py      reads and patches the ESP-IDF application in an image
"""

from raftnow.host_ui.client.errors import UserError


class BoardError(UserError):
    """An error that the user can fix. The message says how."""


class ImageError(BoardError):
    """An unsupported or damaged MicroPython image. The message says which images work."""

    def __init__(
        self,
        why: str,
        instead: str = "raftnow works with the official images of MicroPython v1.27.0 for the"
        " ESP32, S2, S3, C3, C5 and C6, from micropython.org/download",
    ):
        super().__init__("%s: %s" % (why, instead))
