"""A node's counters since boot: frame counters and flash wear.

A client polls for either set. The answer has one u32 per counter, in the order of the names below.
"""

from struct import pack_into

from raftnow.raft.wire import DROP_REASONS

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence

    from raftnow.firmware.interfaces import JournalStorage

# Reasons for dropping an authentic frame. "late" counts proposals that were skipped because frames
# arrived faster than the node could read them, and "settings" the HELLOs of nodes that disagree.
TRANSPORT_DROP_REASONS = (
    "replay",
    "unverified",
    "own",
    "no node",
    "contradiction",
    "late",
    "settings",
)
# The counters of firmware.board.espnow.EspNowRadio.counts(), in order.
RADIO = (
    "received",  # frames read from the receive buffer
    "buffer full",  # frames dropped because it was full
    "buffer lost",  # frames that were in it when it was corrupted, or are still unread
    "buffer resets",
    "sent",  # frames that the radio accepted
    "send busy",  # frames rejected because its queue was full
    "send failed",
)
WEAR = (
    "years",  # flash lifetime at the current rate; 0 if over 1000 or not yet known
    "sectors",  # sectors in the journal
    "ready",  # sectors erased in advance
    "dirty",  # sectors awaiting a background erase
    "bad",  # sectors that cannot be erased or read
    "erases",
    "lifetime erases",  # since the flash was new, as far as the node knows
    "forced",  # erases that a write had to wait for
    "records",
    "bytes",
    "saves",  # synchronous writes
    "save ms",  # total duration of all saves
    "save ms max",  # duration of the longest save
)


def encode(codec_drops: dict, transport_drops: dict, radio: "Sequence[int]") -> bytes:
    """Encode the frame counters: two {reason: count} dicts, and the counters named in RADIO."""
    numbers = [codec_drops[name] for name in DROP_REASONS]
    numbers += [transport_drops[name] for name in TRANSPORT_DROP_REASONS]
    numbers += radio
    return _pack(numbers)


def encode_wear(storage: "JournalStorage", uptime_s: int) -> bytes:
    """Encode the WEAR counters of a `firmware.interfaces.JournalStorage`."""
    return _pack(
        (
            storage.years(uptime_s) or 0,
            storage.sectors,
            storage.ready,
            storage.dirty,
            storage.bad,
            storage.erases,
            storage.lifetime_erases(),
            storage.forced,
            storage.writes,
            storage.written,
            storage.saves,
            storage.save_ms,
            storage.save_ms_max,
        )
    )


def _pack(numbers: "Sequence[int]") -> bytes:
    data = bytearray(4 * len(numbers))
    for i, number in enumerate(numbers):
        pack_into("<I", data, 4 * i, number & 0x3FFFFFFF)
    return bytes(data)
