"""The benchmark of how fast writes wear out the flash."""

from collections.abc import Sequence
from typing import NamedTuple

from docs.generators import markup
from raftnow.firmware.flash.records import ENDURANCE, YEAR_S
from raftnow.firmware.flash.ring_storage import RingStorage
from raftnow.firmware.store.kvstore import BYTES_MAX, set_command
from tests.rigs.bench.cluster import BenchCluster

_KEY = "kitchen/temperature"
_PAUSE_MS = 100


class Store(NamedTuple):
    """A store of `bytes_max` bytes, on a node that may use a router or not."""

    bytes_max: int
    is_full: bool
    uses_router: bool


STORES = [
    Store(bytes_max, is_full, uses_router)
    for bytes_max, is_full in ((BYTES_MAX, False), (BYTES_MAX, True), (8000, True))
    for uses_router in (False, True)
]


def flash_wear(writes: int = 2400, stores: Sequence[Store] = STORES) -> list[dict]:
    """How many sectors of its journal a node erases for 1,000 writes of one float, one at a time.

    Each snapshot writes the whole store again, so a full store wears the flash faster. A node that
    may use a router, as a gateway or with `app_wifi`, takes snapshots twice as often. The real
    journal runs on simulated flash, in a cluster of one. All nodes keep the same log.
    """
    return [_measure(store, writes) for store in stores]


def _measure(store: Store, writes: int) -> dict:
    cluster = BenchCluster(1, bytes_max=store.bytes_max, app_wifi=store.uses_router)
    cluster.write(1, set_command(_KEY, 0.5))
    if store.is_full:
        cluster.fill_up(at_once=8)

    storage = cluster.world.nodes[1].running.persistence.journal.storage
    assert isinstance(storage, RingStorage)
    erases_before = storage.erases_incurred()
    for number in range(writes):
        cluster.write(1, set_command(_KEY, number + 0.5))
        cluster.world.run(_PAUSE_MS)
    erases = storage.erases_incurred() - erases_before
    return store._asdict() | {
        "sectors": storage.sectors,
        "erases": round(1000 * erases / writes, 1),
    }


def lifetimes(rows: list[dict]) -> str:
    """Return the table of the store's reference, from the `rows` of `flash_wear`."""
    cells: dict[str, list[str]] = {}
    for row in rows:
        store = f"full, with {row['bytes_max']:,} bytes" if row["is_full"] else "almost empty"
        writes = ENDURANCE * row["sectors"] * 1000 / row["erases"]
        cells.setdefault(store, []).append(f"{writes / YEAR_S:.1f} years")

    heads = "the store is", "a node without Wi-Fi", "a gateway, or a node with `app_wifi`"
    return (
        f"If a sector endures {ENDURANCE:,} erases, and the cluster makes one write a second,"
        " [we calculate](benchmarks.md#flash_wear) that the flash lasts this long:\n\n"
    ) + markup.table(heads, [(store, *years) for store, years in cells.items()])
