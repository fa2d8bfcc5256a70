"""Link quality from each neighbour, for `raftnow radio`. Counting starts at the first request.

The encoding for each sender is: id u8, RSSI i8 (dBm, smoothed), frames received u16, frames missed
u16. A frame that arrives only through a relay node counts as missed.
"""

from struct import pack_into

from raftnow.firmware.frame_types import ANNOUNCE, DISCOVER
from raftnow.raft.message import FIRST_CLIENT_ID, const

TYPE_CHECKING = False
if TYPE_CHECKING:
    from raftnow.raft.message import Message

LINK = "<BbHH"
_SIZE = const(6)
_MAX = const(24)  # as many as fit in one Status frame
_FULL = const(0xFFFF)
_SMOOTH = const(8)  # the RSSI is averaged over about this many frames


class Neighbours:
    """Per-sender link statistics. Missed frames are detected as gaps in a sender's `count`."""

    def __init__(self) -> None:
        self._senders = {}  # id: [epoch, count, RSSI * _SMOOTH, received, missed]
        self.is_listening = False  # while False, the transport skips frames addressed to others

    def note(self, message: "Message", rssi: int, is_copy: bool = False) -> None:
        """Record an authentic frame that was received at `rssi` dBm, or as a relay node's copy."""
        if message.type == DISCOVER or message.type == ANNOUNCE:
            return  # these have a separate `count` (raft.wire.Codec)
        if message.src >= FIRST_CLIENT_ID:
            return
        stats = self._senders.get(message.src)
        if stats is None:
            if len(self._senders) == _MAX:
                self._senders.clear()  # A cluster has fewer nodes, so some of these are gone.
            stats = self._senders[message.src] = [-1, 0, 0, 0, 0]
        gap = message.count - stats[1] - 1 & 0xFF
        if message.epoch != stats[0]:
            stats[0] = message.epoch
            gap = 0
        stats[1] = message.count
        if not is_copy:
            stats[2] += rssi - stats[2] // _SMOOTH if stats[3] else rssi * _SMOOTH - stats[2]
            stats[3] += 1
        stats[4] += gap + is_copy
        if stats[3] + stats[4] > _FULL:
            stats[3] >>= 1
            stats[4] >>= 1

    def encode(self) -> bytes:
        """Return the answer to a POLL for NEIGHBOURS, and count from now on."""
        self.is_listening = True
        data = bytearray(_SIZE * len(self._senders))
        for at, src in enumerate(sorted(self._senders)):
            stats = self._senders[src]
            pack_into(
                LINK, data, _SIZE * at, src, stats[2] // _SMOOTH, stats[3], min(stats[4], _FULL)
            )
        return bytes(data)
