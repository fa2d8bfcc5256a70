"""What a node has counted since its start: its frames, and the wear of its flash.

A client polls for one of the two. The answer is a u32 for each number, in the order of these names.
"""

from struct import pack_into, unpack_from

from raftnow.raft.wire import DROP_REASONS

# Authentic frames that the node ignored. "late": proposals that it left unread, as frames came
# faster than it could read them.
DRIVER_DROP_REASONS = ("replay", "unverified", "own", "no node", "contradiction", "late")
# What firmware.radio.espnow.EspNowRadio.counts() returns, in this order.
RADIO = (
    "received",  # frames taken from the receive buffer
    "buffer full",  # frames that found no space in it
    "buffer lost",  # frames in it when it was damaged, or not read yet
    "buffer resets",
    "sent",  # frames that the radio took
    "send busy",  # frames that it had no space for
    "send failed",
)
WEAR = (
    "years",  # that the flash lasts at this rate; 0: more than 1000, or not known yet
    "sectors",  # that the journal has
    "ready",  # of them, erased ahead
    "dirty",  # of them, to be erased in a quiet moment
    "bad",  # of them, cannot be erased or read
    "erases",
    "lifetime erases",  # since the flash was new, as far as the node knows
    "forced",  # erases that a write had to wait for
    "records",
    "bytes",
    "saves",  # writes that somebody waited for
    "save ms",  # the time that all saves took
    "save ms max",  # the time that the longest one took
)


def encode(codec_drops, driver_drops, radio):
    """`codec_drops`, `driver_drops`: dicts by reason; `radio`: numbers as RADIO names them."""
    numbers = [codec_drops[name] for name in DROP_REASONS]
    numbers += [driver_drops[name] for name in DRIVER_DROP_REASONS]
    numbers += radio
    return _pack(numbers)


def encode_wear(storage, uptime_s):
    """The numbers of WEAR for a `firmware.storage.base.JournalStorage`."""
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


def _pack(numbers):
    data = bytearray(4 * len(numbers))
    for i, number in enumerate(numbers):
        pack_into("<I", data, 4 * i, number & 0x3FFFFFFF)
    return bytes(data)


def decode(data):
    """What `encode` has made: {name: number}. Raises ValueError if numbers are missing."""
    return _unpack(data, DROP_REASONS + DRIVER_DROP_REASONS + RADIO)


def decode_wear(data):
    """What `encode_wear` has made: {name: number}. Raises ValueError if numbers are missing."""
    return _unpack(data, WEAR)


def _unpack(data, names):
    """Newer firmware may send more numbers: they are ignored."""
    if len(data) < 4 * len(names):
        raise ValueError("not the counts of a node: %d bytes" % len(data))
    return {name: unpack_from("<I", data, 4 * i)[0] for i, name in enumerate(names)}
