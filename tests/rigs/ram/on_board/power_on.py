"""Boot the firmware on the official image, as on a board. Its memory and its peers are in board.py.

The fakes are padded to FAKES_BYTES, which board.py adds to the heap. Everything else is measured.
"""

import asyncio  # noqa: F401  asyncio must be imported before `select` is faked.
import gc
import os

import espnow  # A real board keeps this module beside the firmware's own.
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
# Hand the real module's buffer to the fake, where the firmware can drop it.
linked_hardware.ESPNow._data = espnow.ESPNow._data  # noqa: SLF001
espnow.ESPNow._data = None  # noqa: SLF001

from raftnow.firmware.board import start, supervisor  # noqa: E402

linked_hardware.on_chip.add_uptime()
supervisor.run(lambda: start.start(None))
