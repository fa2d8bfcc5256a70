"""Boot the firmware on the official image, as on a board. Its memory and its peers are in board.py.

The fakes are padded to FAKES_BYTES, which board.py adds to the heap. Everything else is measured.
"""

import asyncio  # noqa: F401  asyncio must be imported before `select` is faked.
import gc
import os

import machine  # noqa: F401  A real board loads this module too.

FAKES_BYTES = 10_240  # Must match board.py.


def used() -> int:
    """Return the bytes of heap in use after a garbage collection."""
    gc.collect()
    return gc.mem_alloc()


board_bytes = used()
import linked_hardware  # noqa: E402

disk = linked_hardware.install()
os.umount("/")
# The header of the bytearray takes 16 bytes.
padding = bytearray(FAKES_BYTES - (used() - board_bytes) - 16)
os.mount(os.VfsLfs2(disk), "/")

from raftnow.firmware.board import start, supervisor  # noqa: E402

supervisor.run(lambda: start.start(None))
