"""Node state outside the journal: the chip id, whether it has ever joined, and the last channel.

The "joined" flag is stored in NVS, separately from the journal, so that a node can detect a lost
journal. It may then have forgotten its votes, and must not act as a new node (node identity rule).
"""

from binascii import crc32

import network

from raftnow.firmware.board.nvs import NvsIntegers

_JOINED = "joined"
_CHANNEL = "channel"


class ChipIdentity:
    """The identity of this board.

    Attributes:
        chip_id: A 30-bit chip id, derived from the MAC address.
        numbers: A firmware.board.nvs.NvsIntegers.
    """

    def __init__(self) -> None:
        # The MAC address is used, because all ESP32-C6 or C5 chips of a batch have the same
        # machine.unique_id() (esp-idf #18062).
        mac = network.WLAN(network.STA_IF).config("mac")
        self.chip_id = crc32(mac) & 0x3FFFFFFF
        self.numbers = NvsIntegers()

    def has_joined(self) -> bool:
        """Return True if a journal was ever created on this chip."""
        return self.numbers.get(_JOINED) == 1

    def mark_joined(self) -> None:
        """Record that a journal was created. Raises OSError if NVS is full.

        This is repeated at each boot, because flashing MicroPython erases NVS but not the journal.
        """
        if not self.numbers.set(_JOINED, 1):
            raise OSError("NVS is full: erase what an app has saved there")

    def channel(self) -> int:
        """Return the saved channel, or 0 if there is none."""
        return self.numbers.get(_CHANNEL) if self.has_joined() else 0

    def keep_channel(self, channel: int) -> None:
        """Save `channel` for the next boot."""
        self.numbers.set(_CHANNEL, channel)
