"""Decoders for a node's counters. They are not in the firmware, where they would take heap."""

from struct import calcsize, iter_unpack, unpack_from
from typing import NamedTuple

from raftnow.firmware.node.counts import WEAR
from raftnow.firmware.node.neighbours import LINK


class Wear(NamedTuple):
    """A node's flash wear counters. firmware.node.counts.WEAR explains them, in this order."""

    years: int = 0
    sectors: int = 0
    ready: int = 0
    dirty: int = 0
    bad: int = 0
    erases: int = 0
    lifetime_erases: int = 0
    forced: int = 0
    records: int = 0
    bytes: int = 0
    saves: int = 0
    save_ms: int = 0
    save_ms_max: int = 0


class Neighbour(NamedTuple):
    """What a node has counted of the frames of another node."""

    rssi: int  # in dBm
    received: int  # frames that arrived directly, not through a relay node
    missed: int


def decode_wear(data: bytes) -> Wear:
    """Decode the result of `encode_wear`. Raises ValueError if it is too short."""
    layout = f"<{len(WEAR)}I"
    # Longer data is accepted, because newer firmware may send more counters.
    if len(data) < calcsize(layout):
        raise ValueError(f"malformed counters: {len(data)} bytes")
    return Wear(*unpack_from(layout, data))


def decode_neighbours(data: bytes) -> dict[int, Neighbour]:
    """Decode the result of `Neighbours.encode`, by node id. Raises ValueError if malformed."""
    if len(data) % calcsize(LINK):
        raise ValueError(f"malformed neighbour table: {len(data)} bytes")
    return {node: Neighbour(*counts) for node, *counts in iter_unpack(LINK, data)}
