"""All that raftnow keeps on a board beside its firmware, and how MicroPython erases it.

The table KEPT must list whatever the firmware stores: in files, NVS, RTC memory or a partition.
"""

import binascii
import contextlib
from collections.abc import Iterator
from typing import NamedTuple

from raftnow.firmware.board import crashes
from raftnow.firmware.flash import nvs
from raftnow.firmware.flash.ring_storage import ERASED_HEADER_BYTES, SECTOR
from raftnow.tools.flasher import BoardError
from raftnow.tools.flasher.installation import APP, BOOT_LOG, CONFIG, PUSHED, RESERVE
from raftnow.tools.flasher.interfaces import Repl
from raftnow.tools.image import partitions

_READS = 4  # Some adapters lose a byte now and then, so a block gets this many attempts.
# Deletes the files and folders in "/" whose paths are in the tuple %r.
_DELETE = """
import os
def delete(folder, is_chosen):
    for name in os.listdir(folder or "/"):
        path = folder + "/" + name
        if is_chosen(path):
            if os.stat(path)[0] & 0x4000:
                delete(path, bool)
            os.remove(path)
delete("", lambda path: path in %r)
"""
# Reads %d bytes of each block of the journal in the list %r. Prints a line for each: its number, a
# CRC-32 that covers the number too, and those bytes without their erased end, in Base64.
_READ_JOURNAL = """
import binascii, esp32
block = bytearray(%d)
for p in esp32.Partition.find(esp32.Partition.TYPE_DATA, label="raft"):
    for n in %r:
        p.readblocks(n, block, 0)
        used = bytes(block).rstrip(b"\\xff")
        print(n, binascii.crc32(used, n), binascii.b2a_base64(used).decode().strip())
"""
# Erases the used blocks of the journal. Ioctl 4 counts blocks, and 6 erases a block.
_ERASE_JOURNAL = """
import esp32
block = bytearray(4096)
for p in esp32.Partition.find(esp32.Partition.TYPE_DATA, label="raft"):
    for n in range(p.ioctl(4, 0)):
        p.readblocks(n, block)
        if block != b"\\xff" * 4096:
            p.ioctl(6, n)
"""
# Searches the file system's blocks, also the free ones, for the start of a node's config. The dots
# keep the host waiting while a large flash is read.
_FIND_NODE_CONFIG = """
import esp32
block = bytearray(4096)
erased = b"\\xff" * 4096
for p in esp32.Partition.find(esp32.Partition.TYPE_DATA, label="vfs"):
    for n in range(p.ioctl(4, 0)):
        p.readblocks(n, block)
        if block != erased and b'{"role": "node", "id": ' in bytes(block):
            print("found")
        if n % 64 == 0:
            print(".")
"""
# Erases the slot that does not run, which may hold a frozen app. The dots keep the host waiting.
_ERASE_IDLE_SLOT = """
from esp32 import Partition
block = bytearray(4096)
erased = b"\\xff" * 4096
for _ in Partition.find(Partition.TYPE_DATA, label="otadata"):
    p = Partition(Partition.RUNNING).get_next_update()
    for n in range(p.ioctl(4, 0)):
        p.readblocks(n, block)
        if block != erased:
            p.ioctl(6, n)
        if n % 8 == 0:
            print(".")
"""
# A build of the owner's may lack the module, and then never goes back.
_END_WAY_BACK = """
from esp32 import Partition
for otadata in Partition.find(Partition.TYPE_DATA, label="otadata"):
    try:
        from raftnow.firmware.flash.otadata import end_way_back
    except ImportError:
        break
    end_way_back(otadata)
"""
_ERASE_RTC_MEMORY = """
import machine
machine.RTC().memory(b"")
"""
_ERASE_INTEGERS = """
import esp32
nvs = esp32.NVS("raftnow")
for name in %r:
    try:
        nvs.erase_key(name)
    except OSError:
        pass
nvs.commit()
"""


class Part(NamedTuple):
    """A part of a board's state.

    Attributes:
        paths: Its files and folders in "/".
        script: Board code that erases what is in a partition or in RTC memory.
        integers: Its names in NVS.
    """

    paths: tuple[str, ...] = ()
    script: str = ""
    integers: tuple[str, ...] = ()


# The parts are erased in this order. The config stays until the apps are gone, so that a run after
# an interruption knows whose they are. It goes before the journal, so that the firmware does not
# start on half a journal.
KEPT = {
    "apps": Part(
        (APP, PUSHED, RESERVE),
        _ERASE_RTC_MEMORY + _ERASE_IDLE_SLOT,
        (nvs.APP, nvs.PREVIOUS_APP, nvs.GOOD_APP, nvs.TEST_APP, nvs.SWITCH_SLOT, "backoff"),
    ),
    "pushed settings": Part(
        (PUSHED,), integers=(nvs.SETTINGS, nvs.PREVIOUS_SETTINGS, nvs.TRIAL, nvs.TRIAL_BOOTS)
    ),
    "logs": Part(
        (BOOT_LOG, "/" + crashes.FOLDER), integers=(nvs.RESTARTS, nvs.CRASHES, "starts", "running")
    ),
    "config": Part((CONFIG,)),
    "journal": Part(script=_ERASE_JOURNAL, integers=("joined", "channel", nvs.DIVERGED)),
}


def read_journal(board: Repl) -> bytes:
    """Return the bytes of the journal partition. Raises BoardError."""
    return b"".join(_read_blocks(board, SECTOR))


def journal_headers(board: Repl) -> list[bytes]:
    """Return the first header of each sector of the journal. Raises BoardError."""
    return _read_blocks(board, ERASED_HEADER_BYTES)


def _read_blocks(board: Repl, size: int) -> list[bytes]:
    """Return the first `size` bytes of each block of the journal."""
    numbers = range(partitions.JOURNAL.size // SECTOR)
    blocks: dict[int, bytes] = {}
    for _ in range(_READS):
        missing = [number for number in numbers if number not in blocks]
        blocks.update(_intact_blocks(board.run(_READ_JOURNAL % (size, missing))))
        if len(blocks) == len(numbers):
            return [blocks[number].ljust(size, b"\xff") for number in numbers]
    raise BoardError(
        f"the journal was damaged in transfer from the board at {board.port}: try another cable"
    )


def _intact_blocks(output: str) -> Iterator[tuple[int, bytes]]:
    """Yield (number, contents) for each undamaged line that _READ_JOURNAL has printed."""
    for line in output.splitlines():
        with contextlib.suppress(ValueError):
            number, checksum, text = line.split(" ")
            used = binascii.a2b_base64(text)
            if binascii.crc32(used, int(number)) == int(checksum):
                yield int(number), used


def finds_node_config(board: Repl) -> bool:
    """Return whether the flash has a node's config, with its secret, even as a deleted file."""
    return "found" in board.run(_FIND_NODE_CONFIG)


def end_way_back(board: Repl) -> None:
    """Keep the board from returning to the firmware that it had before an update by radio.

    That firmware may refuse the files, the config or the journal that the board is about to get.
    """
    board.run(_END_WAY_BACK)


def forget(board: Repl) -> None:
    """Erase all that raftnow keeps. The user's own files stay."""
    for part in KEPT.values():
        board.run(_DELETE % (part.paths,) + part.script + _ERASE_INTEGERS % (part.integers,))
