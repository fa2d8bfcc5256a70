"""The check that a healthy holder keeps its lock, and a holder that never leaves by itself.

After `require_lock_retention`, a world has one more property:

    lock retention   no lock is lost while its holder and a majority have power and lossless links
"""

from itertools import combinations, permutations

from raftnow.firmware.api.lock import default_ttl_ms
from raftnow.firmware.node.metadata import CHANNEL
from raftnow.firmware.services.leases import CHECK_MS, LockClaim
from raftnow.raft.wire.message import LEADER, id_of
from raftnow.tools.sim.node import SimulatedNode
from raftnow.tools.sim.observer import Observer
from raftnow.tools.sim.workloads.holders import Holder
from raftnow.tools.sim.world import World

# The name of the checked property, as a Violation reports it.
LOCK_RETENTION = "lock retention"
_RECOVERY_US = 1_000_000  # After a fault, a node may need this long to recover.


class Keeper(Holder):
    """An app that stays inside the lock until it loses it, and writes nothing."""

    hold_mean_s = 1e9
    write_share = 0.0


def require_lock_retention(world: World) -> None:
    """From now on, raise a Violation if a Holder loses its lock although no fault explains it.

    A holder must keep its lock if the nodes that it depends on have had power and lossless links
    to each other since shortly before its last renewal. It depends on its own node and on any one
    majority of the voters. The rest depends on the lock's TTL:

    - The default TTL, or a longer one, outlasts an election. The holder also depends on the recent
      leaders that kept their power, but a leader's power cut alone does not explain a lost lock.
    - With a shorter TTL, the holder also depends on all recent leaders. A node that blocks for
      235 ms to derive its Wi-Fi key then counts as being without power.

    Stalls, delays, jamming and clock jumps are not recognised as faults: do not inject them.
    """
    world.observers.append(_Retention(world))


class _Retention(Observer[SimulatedNode]):
    """What `require_lock_retention` must remember of the nodes' past."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._boots = {node.id: node.boots for node in world.nodes.values()}
        # For each node id, this is the last time that the node counted as off. A restart counts
        # too.
        self._last_off_us: dict[int, int] = {}
        # For each node id, this is the last time that the node was seen as a leader.
        self._last_leading_us: dict[int, int] = {}
        # The nodes that have been off, and have yet to find their cluster's channel.
        self._returning: set[int] = set()
        self._sample_periodically()

    def _sample_periodically(self) -> None:
        self._sample_nodes()
        self._world.after(1000 * CHECK_MS, self._sample_periodically)

    def _sample_nodes(self) -> None:
        """Note which nodes are off, and which nodes lead, at this moment."""
        # The metadata holds 0 until the cluster changes its channel for the first time.
        channel = self._world.checks.metadata[CHANNEL]
        has_moved = channel != 0
        for node in self._world.nodes.values():
            has_restarted = node.boots != self._boots.get(node.id)
            if not node.alive or has_restarted:
                self._boots[node.id] = node.boots
                self._last_off_us[node.id] = self._world.now_us
                self._returning.add(node.id)
            elif node.id in self._returning and has_moved and node.channels.home != channel:
                # The node has missed a channel change, and counts as off until it finds its
                # cluster.
                self._last_off_us[node.id] = self._world.now_us
            else:  # The node is running, and is not still looking for its cluster.
                self._returning.discard(node.id)
            if node.alive and node.raft.role == LEADER:
                self._last_leading_us[node.id] = self._world.now_us

    def _blocked_by_wifi(self, since_us: int) -> set[int]:
        """Return the ids of the nodes that stalled after `since_us` to derive a Wi-Fi key."""
        blocked = set()
        for node in self._world.nodes.values():
            derived_ms = node.radio.router.wlan.derived_ms if node.radio.router else None
            if derived_ms is not None and 1000 * derived_ms >= since_us:
                blocked.add(node.id)
        return blocked

    def lock_lost(self, node: SimulatedNode, claim: LockClaim) -> None:
        """Raise a Violation unless a fault explains why `node` has just lost the lock."""
        self._sample_nodes()
        world = self._world
        configuration = node.raft.configuration
        # Ignore faults that ended more than _RECOVERY_US before the lock's last renewal.
        since_us = node.clock.world_us(claim.renewed_ms) - _RECOVERY_US
        off = {node_id for node_id, at_us in self._last_off_us.items() if at_us >= since_us}
        leaders = {node_id for node_id, at_us in self._last_leading_us.items() if at_us >= since_us}
        if claim.ttl_ms >= default_ttl_ms(node.raft.settings):
            # Such a TTL outlasts an election, so a leader's power cut is no excuse.
            leaders -= off
        else:
            # A shorter TTL may also run out while the Wi-Fi driver blocks a node.
            off |= self._blocked_by_wifi(since_us)

        # Renewing the lock takes a group of nodes: this node, the leaders, and any majority of the
        # voters. If one such group had power and lossless links, the lock should have been kept.
        for majority in combinations(map(id_of, configuration.voters), configuration.majority):
            group = sorted({node.id, *majority, *leaders})
            links = permutations([world.nodes[node_id].mac for node_id in group], 2)
            # `faulty_us` says when each link last lost a frame to a fault. -1 stands for "never".
            is_lossless = all(world.air.faulty_us.get(link, -1) < since_us for link in links)
            if is_lossless and off.isdisjoint(group):
                template = "node %d loses its lock, although nodes %s have power and lossless links"
                world.checks.fail(LOCK_RETENTION, template, node.id, group)
