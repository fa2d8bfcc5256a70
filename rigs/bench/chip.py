"""The benchmarks of what a node's processor limits: latency, load, throughput and stalls."""

from itertools import pairwise
from statistics import fmean

from raftnow.raft.membership import NODES_MAX
from raftnow.raft.message import APPEND
from raftnow.tools.sim.timing.model import FAST_FLASH_MHZ, FLASH_MHZ, MHZ
from rigs.bench.benchmarks import failover
from rigs.bench.cluster import BenchCluster, spread
from rigs.bench.viewer import Viewer

_IDLE_MS = 500
_WATCH_MS = 2000


def latency(writes=1000, nodes=(3, 5, 7, 15, NODES_MAX), mhz=MHZ, flash_mhz=FLASH_MHZ):
    """The time in ms from an app's call of `set` until it returns, at the leader and at a follower,
    in 500 writes each, with random pauses. `idle` is the processor load in percent without writes.
    Up to seven nodes all vote. Larger clusters have five voters, as they do by default.
    """
    rows = []
    for count in nodes:
        cluster = BenchCluster(count, mhz=mhz, flash_mhz=flash_mhz)
        cluster.warm_up()
        world = cluster.world
        idle = {"leader": [], "follower": []}
        at = {"leader": [], "follower": []}
        for node_id in cluster.proposers(writes):
            where = "leader" if node_id == world.leader() else "follower"
            at[where].append(cluster.write(node_id).took_ms)
            world.run(100 + world.random.randrange(100))
            # The load depends on how heartbeats and ticks are aligned, which each write changes.
            idle[where].append(cluster.load(node_id, _IDLE_MS))
        row = {"nodes": count} | spread("leader", at["leader"]) | spread("follower", at["follower"])
        row |= {where + "_idle": round(100 * fmean(loads), 1) for where, loads in idle.items()}
        rows.append(row)
    return rows


def throughput(tasks=(1, 4, 8), seconds=10, nodes=5, flash_mhz=FLASH_MHZ):
    """Committed writes per second, when each node's app has `tasks` that write without a pause.
    `make ram` shows that eight such tasks fit into the heap of a node that is no gateway.

    `fairness` is the slowest node's writes divided by the fastest node's.
    """
    rows = []
    for count in tasks:
        cluster = BenchCluster(nodes, flash_mhz=flash_mhz)
        cluster.warm_up()
        before_us = cluster.busy_us()
        terms = len(cluster.world.checks.leaders)
        done = cluster.keep_writing(list(cluster.world.nodes), count, seconds)
        rows.append(
            {
                "tasks": count,
                "committed": round(sum(done) / seconds, 1),
                "airtime_share": round((cluster.busy_us() - before_us) / (seconds * 1e6), 3),
                "fairness": round(min(done) / max(1, *done), 3),
                "elections": len(cluster.world.checks.leaders) - terms,
            }
        )
    return rows


def flash_speed():
    """The figures of `latency`, the `committed` writes per second of 8 tasks per node, and the
    median ms of a `failover` at 5 % frame loss, without and with `fast_flash`.
    """
    rows = []
    for flash_mhz in FLASH_MHZ, FAST_FLASH_MHZ:
        (times,) = latency(nodes=(5,), flash_mhz=flash_mhz)
        (writes,) = throughput((8,), flash_mhz=flash_mhz)
        (deaths,) = failover(losses=(0.05,), flash_mhz=flash_mhz)
        others = {"committed": writes["committed"], "failover": deaths["leader_median"]}
        rows.append({"flash_mhz": flash_mhz} | times | others)
    return rows


def full_store(minutes=10, nodes=5):
    """A full store, three apps that write without a pause, and a viewer.

    `longest_gap` is the longest time in ms between two heartbeats, of any leader. `elections`
    includes leadership transfers.
    """
    cluster = BenchCluster(nodes)
    world = cluster.world
    cluster.warm_up()
    keys = cluster.fill_up()
    Viewer(cluster.world)
    terms = len(world.checks.leaders)
    beats_us = [world.now_us]
    world.add_listener(lambda frame: frame[1] == APPEND and beats_us.append(world.now_us))
    writers = [cluster.leader(), *cluster.followers()][:3]
    done = cluster.keep_writing(writers, 1, 60 * minutes)
    row = {
        "minutes": minutes,
        "keys": keys,
        "committed": sum(done),
        "longest_gap": round(max(b - a for a, b in pairwise([*beats_us, world.now_us])) / 1000),
        "elections": len(world.checks.leaders) - terms,
    }
    return [row]


def power_up(starts=20, sizes=((7, 7), (NODES_MAX, 5), (NODES_MAX, 7))):
    """All nodes are switched on together, and again after a power cut; the worst of `starts`.

    `first_leader` is the ms until all voters follow one leader. `gathered` is the seconds until all
    nodes have joined and are up to date, and `regathered` the same after the power cut.

    `deposed` is the total of leaders that were replaced before all voters followed them: after a
    split vote, the loser can win a pre-vote before the winner's first heartbeat arrives.
    `elections` counts all later ones, until two seconds after the nodes have gathered.
    """
    rows = []
    for nodes, voters in sizes:
        runs = [_power_up(nodes, voters, seed) for seed in range(1, starts + 1)]
        worst = {column: max(run[column] for run in runs) for column in runs[0]}
        worst["deposed"] = sum(run["deposed"] for run in runs)
        rows.append({"nodes": nodes, "voters": voters, "starts": starts} | worst)
    return rows


def _power_up(nodes: int, voters: int, seed: int) -> dict[str, float]:
    cluster = BenchCluster(nodes, seed=seed, voters=voters)
    world = cluster.world
    row: dict[str, float] = {
        "first_leader": round(cluster.first_leader_ms),
        "gathered": round(world.now_ms / 1000, 1),
    }
    world.run(_WATCH_MS)
    for node_id in world.nodes:
        world.crash(node_id)
    began_ms = world.now_ms
    for node_id in world.nodes:
        world.restart(node_id)
    leaders = cluster.first_leaders + cluster.elect()
    cluster.settled()
    row["regathered"] = round((world.now_ms - began_ms) / 1000, 1)
    world.run(_WATCH_MS)
    return row | {"deposed": leaders - 2, "elections": len(world.checks.leaders) - leaders}
