"""Decoders for the counters of a node. In the firmware, each function would cost its app heap."""

from struct import calcsize, unpack_from

from raftnow.firmware.node.counts import WEAR
from raftnow.firmware.node.neighbours import LINK


def decode_wear(data: bytes) -> dict[str, int]:
    """Decode the result of `encode_wear` into {name: count}. Raises ValueError if too short."""
    if len(data) < 4 * len(WEAR):  # newer firmware may send more
        raise ValueError("malformed counters: %d bytes" % len(data))
    return {name: unpack_from("<I", data, 4 * i)[0] for i, name in enumerate(WEAR)}


def decode_neighbours(data: bytes) -> dict[int, tuple[int, int, int]]:
    """Decode the result of `Neighbours.encode`. Raises ValueError if it is malformed.

    Returns:
        {node id: (RSSI in dBm, frames received, frames missed)}.
    """
    if len(data) % calcsize(LINK):
        raise ValueError("malformed neighbour table: %d bytes" % len(data))
    links = [unpack_from(LINK, data, at) for at in range(0, len(data), calcsize(LINK))]
    return {link[0]: link[1:] for link in links}
