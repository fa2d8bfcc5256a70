"""Decoders for the counters of a node. In the firmware, each function would cost its app heap."""

from struct import calcsize, unpack_from

from raftnow.firmware.node.counts import RADIO, TRANSPORT_DROP_REASONS, WEAR
from raftnow.firmware.node.neighbours import LINK
from raftnow.raft.wire import DROP_REASONS


def decode_counts(data: bytes) -> dict[str, int]:
    """Decode the result of `counts.encode` into {name: count}. Raises ValueError if too short."""
    return _unpack(data, DROP_REASONS + TRANSPORT_DROP_REASONS + RADIO)


def decode_wear(data: bytes) -> dict[str, int]:
    """Decode the result of `encode_wear` into {name: count}. Raises ValueError if too short."""
    return _unpack(data, WEAR)


def _unpack(data: bytes, names: tuple) -> dict[str, int]:
    """Decode one counter per name, ignoring any extra counters from newer firmware."""
    if len(data) < 4 * len(names):
        raise ValueError("malformed counters: %d bytes" % len(data))
    return {name: unpack_from("<I", data, 4 * i)[0] for i, name in enumerate(names)}


def decode_neighbours(data: bytes) -> dict[int, tuple[int, int, int]]:
    """Decode the result of `Neighbours.encode`. Raises ValueError if it is malformed.

    Returns:
        {node id: (RSSI in dBm, frames received, frames missed)}.
    """
    if len(data) % calcsize(LINK):
        raise ValueError("malformed neighbour table: %d bytes" % len(data))
    links = [unpack_from(LINK, data, at) for at in range(0, len(data), calcsize(LINK))]
    return {link[0]: link[1:] for link in links}
