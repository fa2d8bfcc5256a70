"""Boot the firmware on the official image, as on a board. Its memory and its peers are in board.py.

The fakes are padded to FAKES_BYTES, which board.py adds to the heap. All else counts.
"""

import asyncio  # noqa: F401  before the fake `select`
import gc
import os

import machine  # noqa: F401  the image's wrapper, which a board loads too

FAKES_BYTES = 10_240  # as in board.py


def used():
    gc.collect()
    return gc.mem_alloc()


board_bytes = used()
import linked_hardware  # noqa: E402

disk = linked_hardware.install()
os.umount("/")
padding = bytearray(FAKES_BYTES - (used() - board_bytes) - 16)  # its header has 16 bytes
os.mount(os.VfsLfs2(disk), "/")

from raftnow.firmware.board import start, supervisor  # noqa: E402

supervisor.run(lambda: start.start(None))
