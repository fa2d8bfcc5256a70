"""A node's counters since boot: dropped frames, and flash wear, for which a client can poll."""

from struct import pack_into

TYPE_CHECKING = False
if TYPE_CHECKING:
    from raftnow.firmware.interfaces import JournalStorage

# Reasons for dropping an authentic frame. "late" counts proposals that were skipped because frames
# arrived faster than the node could read them. "settings" counts HELLOs from nodes whose settings
# conflict with ours.
TRANSPORT_DROP_REASONS = (
    "replay",
    "unverified",
    "own",
    "no node",
    "contradiction",
    "late",
    "settings",
)
WEAR = (
    # The flash lasts this many years at the current rate of wear. The value is 0 if the estimate is
    # over 1000 or not yet known.
    "years",
    "sectors",  # sectors in the journal
    "ready",  # sectors erased in advance
    "dirty",  # sectors awaiting a background erase
    "bad",  # Sectors that cannot be erased or read.
    "erases",
    # Counts all erases since the flash was new, as far as the node knows.
    "lifetime erases",
    "forced",  # An erase is forced if a write has to wait for it.
    "records",
    "bytes",
    "saves",  # synchronous writes
    "save ms",  # total duration of all saves
    "save ms max",  # duration of the longest save
)


def encode_wear(storage: JournalStorage, uptime_s: int) -> bytes:
    """Encode the counters of `storage`: one u32 for each name in WEAR."""
    numbers = (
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
    data = bytearray(4 * len(numbers))
    for i, number in enumerate(numbers):
        # Keep 30 bits, so that the value is a MicroPython small integer.
        pack_into("<I", data, 4 * i, number & 0x3FFFFFFF)
    return bytes(data)
