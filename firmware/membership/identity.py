"""What a node knows of itself without its journal: its chip, whether it has ever joined, and the
last channel of its cluster.

"Joined" is saved in NVS, apart from the journal. So a node notices if its journal was lost. Then
it may have forgotten its votes, and must not act like a new node (node identity rule).
"""

from binascii import crc32

import network

from raftnow.firmware.storage.nvs import NvsIntegers

_JOINED = "joined"
_CHANNEL = "channel"


class ChipIdentity:
    """`chip`: 30 bits of the chip's id; `numbers`: a firmware.storage.nvs.NvsIntegers."""

    def __init__(self):
        # Not machine.unique_id(): a batch of ESP32-C6 or C5 shares one (esp-idf #18062).
        mac = network.WLAN(network.STA_IF).config("mac")
        self.chip = crc32(mac) & 0x3FFFFFFF
        self.numbers = NvsIntegers()

    def has_joined(self):
        """True if a journal was begun on this chip."""
        return self.numbers.get(_JOINED) == 1

    def mark_joined(self):
        """Save that a journal was begun. A board does this at each start: flashing MicroPython
        erases NVS, but not the journal. Raises OSError if there is no space."""
        if not self.numbers.set(_JOINED, 1):
            raise OSError("NVS is full: erase what an app has saved there")

    def channel(self):
        """The saved channel, 0 if there is none."""
        return self.numbers.get(_CHANNEL) if self.has_joined() else 0

    def keep_channel(self, channel):
        """Save `channel` for the next start."""
        self.numbers.set(_CHANNEL, channel)
