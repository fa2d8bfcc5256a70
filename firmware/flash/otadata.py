"""The bootloader's choice between the two firmware slots (ESP-IDF, "Over The Air Updates").

The partition `otadata` has two records, each in a sector of its own. A record has a sequence
number, which names a slot, and a state. The bootloader follows the highest number that is not
aborted. At a reset, it makes a new record "pending verify", and a pending one "aborted".

A confirmed update leaves both records valid. The older one is the *way back*: its slot still holds
the firmware that ran before. Whatever would change that must call `end_way_back` first.
"""

from binascii import crc32
from struct import pack, unpack

from raftnow.raft.wire.message import const

TYPE_CHECKING = False
if TYPE_CHECKING:
    from raftnow.firmware.interfaces import Slot

_RECORD = const("<I20sII")  # the sequence number, a label, the state, and the number's CRC
_RECORD_BYTES = const(32)
_VALID = const(2)
_ABORTED = const(4)
_ERASE_BLOCK = const(6)  # an operation of a partition's `ioctl`


def is_rolled_back(otadata: Slot) -> bool:
    """Return True if the last update has failed its trial, or if the board has gone back."""
    return _read(otadata, 0)[2] == _ABORTED or _read(otadata, 1)[2] == _ABORTED


def way_back(otadata: Slot) -> int | None:
    """Return the sector of the record that is the way back, or None if there is none."""
    numbers = []
    for sector in 0, 1:
        number, _, state, crc = _read(otadata, sector)
        if state != _VALID or crc != crc32(pack("<I", number), 0xFFFFFFFF):
            return None
        numbers.append(number)
    return numbers.index(min(numbers))


def end_way_back(otadata: Slot) -> None:
    """Make sure that the board does not return to the idle slot."""
    sector = way_back(otadata)
    if sector is not None:
        otadata.ioctl(_ERASE_BLOCK, sector)


def take_way_back(otadata: Slot, sector: int) -> None:
    """Let the next reset start the slot of the record in `sector`, with no trial.

    The other record is aborted, as after a failed trial, so there is no way back from there. The
    erase alone has that effect, so a power cut can only lose the report of it.
    """
    number, label, _, crc = _read(otadata, 1 - sector)
    otadata.ioctl(_ERASE_BLOCK, 1 - sector)
    otadata.writeblocks(1 - sector, pack(_RECORD, number, label, _ABORTED, crc), 0)


def _read(otadata: Slot, sector: int) -> tuple[int, bytes, int, int]:
    record = bytearray(_RECORD_BYTES)
    otadata.readblocks(sector, record, 0)
    return unpack(_RECORD, record)
