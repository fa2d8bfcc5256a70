"""The files of a board, and a reserve on its flash for the next app.

An app may fill the flash. The app that corrects this comes by radio, and needs space, too. So
some files reserve one block each. If the flash is full, the new app deletes one of them each
time that it needs a block, and uses that at once, before the running app can.
"""

import os

from raftnow.raft.message import const

FULL = const(28)  # the errno of a full flash, for which MicroPython has no name
_RESERVE = "reserve."
_COUNT = const(7)  # blocks: the longest app, and what firmware.apps.deploy leaves free
_BLOCK_KB = const(4)
_CHUNKS = const(16)  # a block is written in this many chunks, to save memory


class Files:
    """The files in the present folder. All methods raise OSError."""

    names = staticmethod(os.listdir)
    open = staticmethod(open)
    remove = staticmethod(os.remove)
    rename = staticmethod(os.rename)

    def free_kb(self):
        """KB that a new app can use, the reserve included."""
        block, _, _, free = os.statvfs("/")[:4]
        return min(block * free // 1024 + self.reserve_kb(), 0xFFFF)

    def keep_reserve(self):
        """A generator that fills up the reserve: a block with each `next`, while there is space."""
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

    def give_reserve(self):
        """Free one block. Raises OSError if the reserve is empty."""
        for name in os.listdir():
            if name.startswith(_RESERVE):
                os.remove(name)
                return
        raise OSError(FULL)

    def reserve_kb(self):
        """KB in the reserve."""
        return _BLOCK_KB * sum([name.startswith(_RESERVE) for name in os.listdir()])


def _size(name):
    try:
        return os.stat(name)[6]
    except OSError:
        return 0
