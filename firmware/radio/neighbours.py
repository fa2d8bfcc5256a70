"""How well a node hears the others, for `raftnow radio`. It counts from the first question on.

For each sender: id u8, RSSI i8 (dBm, smoothed), frames heard u16, frames missed u16
"""

from struct import pack_into, unpack_from

from raftnow.raft.message import ANNOUNCE, DISCOVER, const

_SIZE = const(6)
_MAX = const(24)  # as many as fit into one Status
_FULL = const(0xFFFF)
_SMOOTH = const(8)  # the RSSI is the mean of about this many frames


class Neighbours:
    """Missed frames show as gaps in the `count` of their senders."""

    def __init__(self):
        self._senders = {}  # id: [epoch, count, RSSI * _SMOOTH, heard, missed]
        self.is_listening = False  # until then, the driver skips frames that are for others

    def listen(self) -> None:
        """Have the driver call `note` for each frame from now on."""
        self.is_listening = True

    def note(self, message, rssi):
        """An authentic frame was heard, with `rssi` dBm."""
        if message.type == DISCOVER or message.type == ANNOUNCE:
            return  # they have a `count` of their own (raft.wire.Codec)
        one = self._senders.get(message.src)
        if one is None:
            if len(self._senders) < _MAX:
                self._senders[message.src] = [message.epoch, message.count, rssi * _SMOOTH, 1, 0]
            return
        gap = message.count - one[1] - 1 & 0xFF
        if message.epoch != one[0]:
            one[0] = message.epoch
            gap = 0
        one[1] = message.count
        one[2] += rssi - one[2] // _SMOOTH
        one[3] += 1
        one[4] += gap
        if one[3] + one[4] > _FULL:
            one[3] >>= 1
            one[4] >>= 1

    def count(self, src):
        """A number that changes with each frame that is heard from node `src`."""
        return self._senders[src][3] if src in self._senders else 0

    def encode(self):
        data = bytearray(_SIZE * len(self._senders))
        for at, src in enumerate(sorted(self._senders)):
            one = self._senders[src]
            pack_into("<BbHH", data, _SIZE * at, src, one[2] // _SMOOTH, one[3], min(one[4], _FULL))
        return bytes(data)


def decode(data):
    """What `encode` has made: {id: (RSSI in dBm, heard, missed)}. Raises ValueError."""
    if len(data) % _SIZE:
        raise ValueError("not a table of neighbours: %d bytes" % len(data))
    found = {}
    for at in range(0, len(data), _SIZE):
        src, rssi, received, missed = unpack_from("<BbHH", data, at)
        found[src] = rssi, received, missed
    return found
