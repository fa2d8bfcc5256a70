"""The benchmarks of locks (docs/reference/locks.md).

All nodes compete for one lock, and keep it.
"""

from collections.abc import Sequence
from itertools import product
from statistics import median

from raftnow.firmware.api.lock import default_ttl_ms
from tests.rigs.bench.cluster import BenchCluster
from tests.rigs.common.lock_retention import Keeper

_LOSSES = (0.0, 0.05, 0.2)
_SHORT_TTL_MS = 1000
_ROLES = ("follower", "leader")


class Contest(BenchCluster):
    """A cluster whose nodes compete for a lock with `ttl_ms`, or with the default TTL."""

    def __init__(self, nodes: int, loss: float, ttl_ms: int | None = None) -> None:
        super().__init__(nodes, loss)
        world = self.world
        self.ttl_ms = ttl_ms or default_ttl_ms(world.nodes[1].raft.settings)
        for node in world.nodes.values():
            world.holders.append(Keeper(world, node, (self.ttl_ms,)))

    def holder(self) -> int | None:
        """Return the id of the node that holds the lock, or None."""
        # A contender has a fencing token only while it holds the lock.
        return next((each.node.id for each in self.world.holders if each.token), None)

    def locks_lost(self) -> int:
        """Return how often a node has lost the lock without having crashed."""
        return self.world.checks.counts["locks lost"]

    def arrange_holder_role(self, holder_leads: bool) -> None:
        """Make the lock's holder the leader if `holder_leads`, and otherwise a follower.

        This transfers leadership as needed, and runs the cluster for a random time.
        """
        world = self.world
        while True:
            world.run(500 + world.random.randrange(500))
            self.wait_until_settled()
            holder = self.holder()
            leader = self.leader()
            if holder is None:
                continue
            is_holder_leading = holder == leader
            if is_holder_leading == holder_leads:
                return
            world.admin.transfer(holder if holder_leads else world.random.choice(self.followers()))

    def kill_holder(self, holder_leads: bool) -> float:
        """Cut the holder's power, and return the time in ms until another node holds the lock."""
        self.arrange_holder_role(holder_leads)
        dead = self.holder()
        died_ms = self.world.now_ms
        assert dead is not None
        self.world.crash(dead)
        self.wait(self.holder)
        self.world.restart(dead)
        return self.world.now_ms - died_ms

    def kill_leader(self) -> int:
        """Switch the leader off for one TTL while a follower holds the lock.

        Return how often the lock was lost in that time.
        """
        self.arrange_holder_role(holder_leads=False)
        dead = self.leader()
        before = self.locks_lost()
        self.world.crash(dead)
        self.world.run(self.ttl_ms)
        self.world.restart(dead)
        return self.locks_lost() - before


def lock_failover(
    deaths: int = 40, nodes: tuple[int, ...] = (3, 5), losses: tuple[float, ...] = _LOSSES
) -> list[dict]:
    """The median time in ms from the death of a lock's holder until another node holds the lock.

    The columns `follower` and `leader` say which role the holder had when it died. `ttl_ms` is the
    lock's time to live (TTL). The first rows have the default TTL.
    """
    rows = []
    ttls_ms = (None, _SHORT_TTL_MS)  # None selects the default TTL.
    for count, ttl_ms, loss in product(nodes, ttls_ms, losses):
        cluster = Contest(count, loss, ttl_ms)
        row = {"nodes": count, "ttl_ms": cluster.ttl_ms, "loss": loss, "deaths": deaths}
        for role in _ROLES:
            times_ms = [cluster.kill_holder(holder_leads=role == "leader") for _ in range(deaths)]
            row[role] = round(median(times_ms))
        rows.append(row)
    return rows


def lock_retention(
    minutes: float = 10, deaths: int = 100, nodes: int = 3, losses: Sequence[float] = _LOSSES
) -> list[dict]:
    """How often a running node loses a lock that it holds with the default TTL.

    First, no node fails for the given number of `minutes`, and `lost_idle` counts the locks lost in
    that time. Then the leader repeatedly loses power while another node holds the lock. `deaths` is
    the number of these power cuts, and `lost_in_deaths` counts the locks lost during them. With
    heavy frame loss, an election can take long enough for that, so this count need not be 0.
    """
    rows = []
    for loss in losses:
        cluster = Contest(nodes, loss)
        cluster.wait(cluster.holder)
        cluster.world.run(60_000 * minutes)
        row = {"nodes": nodes, "loss": loss, "minutes": minutes, "lost_idle": cluster.locks_lost()}
        lost = sum(cluster.kill_leader() for _ in range(deaths))
        rows.append(row | {"deaths": deaths, "lost_in_deaths": lost})
    return rows
