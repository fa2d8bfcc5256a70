"""The partition table of a board's flash, and its binary format (ESP-IDF, "Partition Tables")."""

import hashlib
import struct
from collections.abc import Iterable
from typing import NamedTuple

TABLE_ADDRESS = 0x8000
TABLE_BYTES = 0xC00
MIN_FLASH_BYTES = 4 << 20

TYPE_APP = 0
TYPE_DATA = 1
_SUBTYPE_FACTORY = 0
_SUBTYPE_OTA_0 = 0x10
_SUBTYPE_OTADATA = 0
_SUBTYPE_PHY = 1
_SUBTYPE_NVS = 2
_SUBTYPE_JOURNAL = 0x40
_SUBTYPE_VFS = 0x81

_ENTRY = struct.Struct("<2sBBII16sI")
_ENTRY_MAGIC = b"\xaaP"
_CHECKSUM_MAGIC = b"\xeb\xeb"


class PartitionEntry(NamedTuple):
    """One entry of the table. `address` and `size` are in bytes."""

    type: int
    subtype: int
    address: int
    size: int
    label: str

    @property
    def end(self) -> int:
        """The first address after this partition."""
        return self.address + self.size


_SYSTEM = (
    PartitionEntry(TYPE_DATA, _SUBTYPE_NVS, 0x9000, 0x6000, "nvs"),
    PartitionEntry(TYPE_DATA, _SUBTYPE_PHY, 0xF000, 0x1000, "phy_init"),
)
STOCK_APPLICATION = PartitionEntry(TYPE_APP, _SUBTYPE_FACTORY, 0x10000, 0x1F0000, "factory")
# The partition is enlarged, because on an ESP32-C6 the stock size leaves only 160 KB for frozen
# modules.
APPLICATION = STOCK_APPLICATION._replace(size=STOCK_APPLICATION.size + 256 * 1024)
# MicroPython puts its file system after the last partition. So the journal must directly follow the
# application, to leave the rest of the flash for files.
JOURNAL = PartitionEntry(TYPE_DATA, _SUBTYPE_JOURNAL, APPLICATION.end, 256 * 1024, "raft")

# A raftnow image has this table.
RAFTNOW = (*_SYSTEM, APPLICATION, JOURNAL)

# A board with room for it has this table instead, and can be updated by radio. Nothing but the file
# system moves. An application must begin at a multiple of 64 KB.
OTADATA = PartitionEntry(TYPE_DATA, _SUBTYPE_OTADATA, JOURNAL.end, 0x2000, "otadata")
SECOND_SLOT = APPLICATION._replace(
    subtype=_SUBTYPE_OTA_0 + 1, address=JOURNAL.end + 0x10000, label="ota_1"
)
TWO_SLOTS = (
    *_SYSTEM,
    APPLICATION._replace(subtype=_SUBTYPE_OTA_0, label="ota_0"),
    JOURNAL,
    OTADATA,
    SECOND_SLOT,
)
TWO_SLOTS_FLASH_BYTES = 8 << 20

# On some larger flash chips, MicroPython 1.26 to 1.29 writes data above this address 16 MB too low,
# over the firmware (its issue 19766). So on such a chip, the table ends the file system here.
_SAFE_BYTES = 16 << 20
LARGE_FLASH = (
    *TWO_SLOTS,
    PartitionEntry(TYPE_DATA, _SUBTYPE_VFS, SECOND_SLOT.end, _SAFE_BYTES - SECOND_SLOT.end, "vfs"),
)

TABLES = RAFTNOW, TWO_SLOTS, LARGE_FLASH  # all that a flashed board may have


def table_for(flash_bytes: int) -> tuple[PartitionEntry, ...]:
    """Return the table that an erased board gets."""
    if flash_bytes > _SAFE_BYTES:
        return LARGE_FLASH
    return TWO_SLOTS if flash_bytes >= TWO_SLOTS_FLASH_BYTES else RAFTNOW


def pack(partitions: Iterable[PartitionEntry]) -> bytes:
    """Encode a table, with its MD5 entry. The result is TABLE_BYTES long."""
    entries = b"".join(
        _ENTRY.pack(_ENTRY_MAGIC, kind, subtype, address, size, label.encode(), 0)
        for kind, subtype, address, size, label in partitions
    )
    checksum = _CHECKSUM_MAGIC.ljust(16, b"\xff") + hashlib.md5(entries).digest()
    return (entries + checksum).ljust(TABLE_BYTES, b"\xff")


def unpack(table: bytes) -> list[PartitionEntry]:
    """Decode a partition table, which is TABLE_BYTES long. Return [] if it is not a table."""
    partitions = []
    for magic, kind, subtype, offset, size, label, _ in _ENTRY.iter_unpack(table):
        if magic != _ENTRY_MAGIC:
            break
        name = label.rstrip(b"\0").decode(errors="replace")
        partitions.append(PartitionEntry(kind, subtype, offset, size, name))
    return partitions


def with_file_system(partitions: Iterable[PartitionEntry]) -> list[PartitionEntry]:
    """Return `partitions` with `vfs` as the last one. If they lack it, MicroPython adds it at boot.

    It then takes the rest of the flash, and here that of the smallest chip that has room for it.
    """
    partitions = list(partitions)
    if partitions[-1].label == "vfs":
        return partitions
    end = max(partition.end for partition in partitions)
    size = (MIN_FLASH_BYTES if end < MIN_FLASH_BYTES else TWO_SLOTS_FLASH_BYTES) - end
    return [*partitions, PartitionEntry(TYPE_DATA, _SUBTYPE_VFS, end, size, "vfs")]
