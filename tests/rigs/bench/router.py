"""The benchmark of a cluster whose Wi-Fi router fails and returns."""

import contextlib
import io
from collections.abc import Sequence
from typing import Any

from raftnow.firmware.api.lock import default_ttl_ms
from raftnow.raft.settings import Settings
from raftnow.tools.sim.medium.wifi_driver import LOSS_MS
from raftnow.tools.sim.node import SimulatedNode
from raftnow.tools.sim.observer import Observer
from tests.rigs.bench.cluster import BenchCluster
from tests.rigs.network.wifi import GATEWAY_SETTINGS, ROUTER_OFF, Wifi, keep_own_lock

LAYOUTS = ("three", "two of three", "three in a row", "nine")
TTL_MS = default_ttl_ms(Settings())
# Within `NOTICED_MS`, all nodes notice that the router is off and start searching for it.
NOTICED_MS = LOSS_MS + 4000
_SETTLE_MS = 6000


class RouterCluster(BenchCluster):
    """A cluster in one of the LAYOUTS, with a router on its channel. `options` are BenchCluster's.

    In "three in a row", the leader starts at one end, so the other end needs a relay node.
    """

    def __init__(self, layout: str, **options: Any) -> None:
        self.wifi = Wifi()
        super().__init__(9 if layout == "nine" else 3, observers=[self.wifi], **options)
        self.world.run(_SETTLE_MS)
        if layout == "two of three":
            self.world.crash(self.followers()[0])
        elif layout == "three in a row":
            self.world.links.cut_link(self.leader(), self.followers()[0])
        self.world.run(_SETTLE_MS)

    def measure_gateway_return_s(self, channel: int) -> float:
        """Start the router on `channel`. Return the seconds until a gateway is active."""
        began_ms = self.world.now_ms
        self.wifi.set_router(channel)
        self.wait(self.wifi.has_gateway)
        return round((self.world.now_ms - began_ms) / 1000, 1)


class QuorumWatch(Observer[SimulatedNode]):
    """Counts the steps after which an app would find `has_quorum` false."""

    def __init__(self) -> None:
        self.losses = 0
        self.long_losses = 0
        self._lost_ms: dict[int, float] = {}

    def stepped(self, node: SimulatedNode) -> None:
        """Count each step after which the node has no quorum."""
        if node.running.replica.is_current():
            self._lost_ms.pop(node.id, None)
            return

        now_ms = node.world.now_ms
        lost_ms = self._lost_ms.setdefault(node.id, now_ms)
        self.losses += 1
        if now_ms - lost_ms > node.raft.settings.election_min_ms:
            self.long_losses += 1


def router_outage(
    minutes: float = 10.0, layouts: Sequence[str] = LAYOUTS, seed: int = 1
) -> list[dict]:
    """The effect of a router outage on a cluster with an MQTT gateway. Every node holds a lock
    with the default TTL.

    - `layout` gives the number of nodes. In "two of three", one node is off. In "three in a row",
      one node reaches the leader only through a relay node.
    - `no_quorum` counts how often `has_quorum` is false after a step of a node's main loop.
      That happens for a moment if a follower begins a pre-vote while the leader sweeps.
    - `long_no_quorum` counts those of the steps at which it has been false for longer than the
      shortest election timeout. It must be 0.
    - `log_entries` counts the entries written during the outage. It should be 1, because the leader
      writes one entry to dismiss the active gateway.

    The last two columns give the seconds from the router's return until a gateway is active again.
    For `same_channel_s`, the router returns on its old channel. For `other_channel_s`, it returns
    on channels 6, 11 and 13 in turn, and the longest of the three times is shown.
    """
    # The nodes print the state of their Wi-Fi, which would clutter the report.
    with contextlib.redirect_stdout(io.StringIO()):
        return [_measure_outage(layout, minutes, seed) for layout in layouts]


def _measure_outage(layout: str, minutes: float, seed: int) -> dict:
    """Return the row of the benchmark `router_outage` for one layout."""
    cluster = RouterCluster(layout, seed=seed, **GATEWAY_SETTINGS)
    world = cluster.world
    holders = [keep_own_lock(world, node.id, TTL_MS) for node in world.alive()]
    # Wait until a gateway is active, and every running node holds its lock.
    cluster.wait(lambda: cluster.wifi.has_gateway() and all(holder.token for holder in holders))

    leaders_before = len(world.checks.leaders)
    log = world.nodes[cluster.leader()].raft.log
    last_index = log.last_index
    watch = QuorumWatch()
    world.observers.append(watch)

    cluster.wifi.set_router(ROUTER_OFF)
    world.run(60_000 * minutes)
    row = {
        "layout": layout,
        "minutes": minutes,
        "locks_lost": world.checks.counts["locks lost"],
        "no_quorum": watch.losses,
        "long_no_quorum": watch.long_losses,
        "elections": len(world.checks.leaders) - leaders_before,
        "log_entries": log.last_index - last_index,
    }

    # The router first returns on its old channel. After each further outage, it changes channel.
    row["same_channel_s"] = cluster.measure_gateway_return_s(channel=1)
    times_s = []
    for channel in 6, 11, 13:
        cluster.wifi.set_router(ROUTER_OFF)
        world.run(NOTICED_MS)
        times_s.append(cluster.measure_gateway_return_s(channel))
    return row | {"other_channel_s": max(times_s)}
