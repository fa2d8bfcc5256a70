"""The benchmarks. Each returns a dict of summary results, with a table under "rows".

A benchmark's docstring is printed as the caption of its table.
"""

from statistics import median

from raftnow.raft.message import ACK, APPEND, COMMITTED
from rigs.bench.cluster import BenchCluster, spread

NODES = (3, 5, 7, 10, 15)
LOSSES = (0.0, 0.05, 0.1, 0.2)
_IDLE_MS = 20_000


def airtime(writes=100, nodes=NODES, losses=LOSSES):
    """Airtime per committed write, with sequential writes.

    `floor` is the minimum: one data frame and the acks of a majority. `idle_share` is the channel
    utilization of an idle cluster.
    """
    return {"rows": [_airtime(writes, count, loss) for count in nodes for loss in losses]}


def _airtime(writes: int, nodes: int, loss: float) -> dict:
    cluster = BenchCluster(nodes, loss)
    cluster.warm_up()
    idle = _idle_share(cluster, _IDLE_MS)
    cluster.cost_us(lambda: cluster.write(cluster.world.leader()))
    acks = cluster.world.nodes[cluster.leader()].raft.configuration.majority - 1
    floor_us = cluster.air_us(APPEND) + acks * cluster.air_us(ACK)
    write_us = cluster.cost_us(lambda: list(map(cluster.write, cluster.proposers(writes))), writes)
    return {
        "nodes": nodes,
        "loss": loss,
        "us_per_write": round(write_us),
        "floor_us": floor_us,
        "ratio_floor": round(write_us / floor_us, 3),
        "idle_share": round(idle, 4),
    }


def failover(deaths=200, nodes=5, losses=(0.0, 0.05, 0.2)):
    """Failover time in ms, from the last frame of a leader that loses power to the next leader and
    to the next committed write.

    `split` is the share of elections that took more than one term.
    """
    rows = []
    for loss in losses:
        cluster = BenchCluster(nodes, loss)
        leads, writes, split = [], [], 0
        for _ in range(deaths):
            dead = cluster.leader()
            term = cluster.world.nodes[dead].raft.term
            cluster.world.crash(dead)
            last_us = cluster.last_us[dead]
            cluster.wait(cluster.world.leader)
            leads.append((cluster.world.now_us - last_us) / 1000)
            split += cluster.world.nodes[cluster.leader()].raft.term > term + 1
            cluster.write(cluster.world.leader())
            writes.append((cluster.world.now_us - last_us) / 1000)
            cluster.world.restart(dead)
            cluster.settled()
            cluster.world.run(cluster.world.random.randrange(200))
        row = {"loss": loss, "deaths": deaths, "split": round(split / deaths, 4)}
        rows.append(row | spread("leader", leads) | spread("write", writes))
    return {"rows": rows}


def hand_over(times=200, nodes=5, losses=(0.0, 0.05)):
    """Write latency in ms at a follower, with and without a concurrent leadership transfer (as
    before a planned restart).
    """
    rows = []
    for loss in losses:
        cluster = BenchCluster(nodes, loss)
        cluster.warm_up()
        stays_ms, leaves_ms = [], []
        for number in range(2 * times):
            leader = cluster.leader()
            writer = cluster.followers()[number // 2 % (nodes - 1)]
            leaves = number % 2
            if leaves:
                cluster.world.touch(leader, lambda raft: raft.transfer_to_successor())
                cluster.world.run(1)
            began_us = cluster.world.now_us
            cluster.write(writer)
            (leaves_ms if leaves else stays_ms).append((cluster.world.now_us - began_us) / 1000)
            cluster.settled()
            cluster.world.run(cluster.world.random.randrange(200))
        rows.append({"loss": loss} | spread("stays", stays_ms) | spread("leaves", leaves_ms))
    return {"rows": rows}


def jam(runs=10, nodes=5, seconds=10):
    """Recovery from jamming: for ten seconds, 90 % of all frames are lost while all nodes write.

    `lost` counts acknowledged writes that are missing afterwards. `leader` is the time in ms until
    there is a leader again.
    """
    leads, committed, lost = [], 0, 0
    for seed in range(1, runs + 1):
        cluster = BenchCluster(nodes, seed=seed)
        cluster.warm_up()
        cluster.world.lose(0.9)
        asked = cluster.flood(20, seconds)
        cluster.world.lose(0)
        ends_us = cluster.world.now_us
        cluster.wait(cluster.world.leader)
        leads.append((cluster.world.now_us - ends_us) / 1000)
        cluster.settled()
        said = [a for a in asked if a.code == COMMITTED]
        committed += len(said)
        log = cluster.world.checks.committed
        lost += sum(not any(a.command in entry[2] for entry in log) for a in said)
    row = {"runs": runs, "committed": committed, "lost": lost}
    row |= spread("leader", leads)
    row["leader_most"] = round(max(leads), 3)
    return {"lost": lost, "leader_most_ms": row["leader_most"], "rows": [row]}


def catch_up(
    distances=((5, 0), (10, 0), (30, 0), (100, 0), (300, 0), (300, 30)),
    nodes=7,
    repeats=3,
    absent=(1, 3),
):
    """Seconds and airtime until restarted nodes have caught up.

    `missed` is the number of writes that they missed, `strings` the number of long strings in the
    store, and `nodes` the number of nodes that were off. A node that is behind the compacted log
    receives a snapshot.
    """
    rows = []
    for missed, strings in distances:
        for count in absent:
            times_s, used_ms, snapshots = [], [], 0
            for seed in range(1, repeats + 1):
                cluster = BenchCluster(nodes, seed=seed)
                cluster.fill(strings)
                idle = _idle_share(cluster, 1000)
                off = cluster.followers()[:count]
                for node_id in off:
                    cluster.world.crash(node_id)
                for _ in range(missed):
                    cluster.write(cluster.world.leader())
                installed = cluster.world.checks.counts["installed"]
                before_us, began_us = cluster.busy_us(), cluster.world.now_us
                for node_id in off:
                    cluster.world.restart(node_id)
                cluster.settled()
                passed_us = cluster.world.now_us - began_us
                times_s.append(passed_us / 1e6)
                used_ms.append((cluster.busy_us() - before_us - idle * passed_us) / 1000)
                snapshots += cluster.world.checks.counts["installed"] - installed
            rows.append(
                {
                    "missed": missed,
                    "strings": strings,
                    "nodes": count,
                    "seconds": round(median(times_s), 3),
                    "airtime_ms": round(median(used_ms), 1),
                    "snapshots": snapshots,
                }
            )
    return {"rows": rows}


def _idle_share(cluster, ms):
    """Return the channel utilization over `ms` without writes."""
    return cluster.cost_us(lambda: cluster.world.run(ms), 1000 * ms)
