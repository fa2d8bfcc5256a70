"""Decoders for a node's counters. They are not in the firmware, where they would take heap."""

from struct import calcsize, unpack_from

from raftnow.firmware.node.counts import WEAR
from raftnow.firmware.node.neighbours import LINK


def decode_wear(data: bytes) -> dict[str, int]:
    """Decode the result of `encode_wear` into {name: count}. Raises ValueError if too short."""
    # Longer data is accepted, because newer firmware may send more counters.
    if len(data) < 4 * len(WEAR):
        raise ValueError(f"malformed counters: {len(data)} bytes")
    return {name: unpack_from("<I", data, 4 * i)[0] for i, name in enumerate(WEAR)}


def decode_neighbours(data: bytes) -> dict[int, tuple[int, int, int]]:
    """Decode the result of `Neighbours.encode`. Raises ValueError if it is malformed.

    Returns:
        {node id: (RSSI in dBm, frames received, frames missed)}.
    """
    if len(data) % calcsize(LINK):
        raise ValueError(f"malformed neighbour table: {len(data)} bytes")
    links = [unpack_from(LINK, data, at) for at in range(0, len(data), calcsize(LINK))]
    return {node: (rssi, received, missed) for node, rssi, received, missed in links}
