"""A board's file system, with flash space reserved for the next app.

An app may fill the flash, but the app that fixes this is deployed by radio and needs space too. So
a few placeholder files reserve one block each. If the flash is full, a download deletes one
whenever it needs a block, and uses that block at once, before the running app can.
"""

import os

from raftnow.firmware.storage.base import FULL
from raftnow.raft.message import const

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

_APPS = ("app.py", "app.bundle")  # the second is app_files.FLASHED, which costs heap to import
_RESERVE = "reserve."
_COUNT = const(16)  # blocks: the largest app, plus what firmware.services.deploy keeps free
_BLOCK_KB = const(4)
_CHUNKS = const(16)  # a block is written in this many chunks, to save memory


class Files:
    """The files in the current directory. All methods may raise OSError."""

    names = staticmethod(os.listdir)
    open: "Any" = staticmethod(open)
    remove = staticmethod(os.remove)
    rename = staticmethod(os.rename)

    def free_kb(self):
        """Return the KB available to a new app, including the reserve."""
        block, _, _, free = os.statvfs("/")[:4]
        return min(block * free // 1024 + self.reserve_kb(), 0xFFFF)

    def keep_reserve(self):
        """Refill the reserve while there is space. This generator yields after each block."""
        chunk = bytes(_BLOCK_KB * 1024 // _CHUNKS)
        for number in range(_COUNT):
            name = _RESERVE + str(number)
            if _size(name) != _BLOCK_KB * 1024:
                try:
                    with open(name, "wb") as file:
                        for _ in range(_CHUNKS):
                            file.write(chunk)
                except OSError:
                    os.remove(name)
                    return
                yield None

    def release_reserve(self):
        """Release one block of the reserve. Raises OSError if the reserve is empty."""
        for name in os.listdir():
            if name.startswith(_RESERVE):
                os.remove(name)
                return
        raise OSError(FULL)

    def reserve_kb(self):
        """Return the size of the reserve in KB."""
        return _BLOCK_KB * sum([name.startswith(_RESERVE) for name in os.listdir()])


def _size(name: str):
    try:
        return os.stat(name)[6]
    except OSError:
        return 0


def has_local_app() -> bool:
    """Return True if the board has a local app file (firmware.board.board_runner)."""
    return any(name in os.listdir("/") for name in _APPS)
