"""The benchmarks. Each returns a dict of summary results, with a table under "rows".

A benchmark's docstring is printed as the caption of its table.
"""

from statistics import median, quantiles

from raftnow.raft.membership import VOTERS_MAX
from raftnow.raft.message import ACK, APPEND, BUSY, COMMITTED
from raftnow.tools.sim.timing import LOOPS, SLEEPS, SPINS, TABLE
from rigs.bench.cluster import BenchCluster

NODES = (3, 5, 7, 10, 15)
LOSSES = (0.0, 0.05, 0.1, 0.2)
_FAILOVERS = ((0.0, SPINS), (0.05, SPINS), (0.05, SLEEPS), (0.2, SPINS))  # loss, loop
_GOAL_SIZE = 5  # results for this cluster size are compared with the goals
_IDLE_MS = 20_000


def airtime(writes=100, nodes=NODES, losses=LOSSES):
    """Airtime per committed write, with sequential writes.

    `floor` is the minimum: one data frame and the acks of a majority. `idle_share` is the channel
    utilization of an idle cluster.
    """
    rows = []
    for count in nodes:
        for loss in losses:
            cluster = BenchCluster(count, loss)
            cluster.warm_up()
            idle = _idle_share(cluster, _IDLE_MS)
            cluster.cost_us(lambda cluster=cluster: cluster.write(cluster.world.leader()))
            floor_us = cluster.air_us(APPEND) + min(count, VOTERS_MAX) // 2 * cluster.air_us(ACK)
            per_write_us = cluster.cost_us(
                lambda cluster=cluster: [
                    cluster.write(node_id) for node_id in cluster.proposers(writes)
                ],
                writes,
            )
            rows.append(
                {
                    "nodes": count,
                    "loss": loss,
                    "us_per_write": round(per_write_us),
                    "floor_us": floor_us,
                    "ratio_floor": round(per_write_us / floor_us, 3),
                    "idle_share": round(idle, 4),
                }
            )
    goal_rows = [row for row in rows if row["nodes"] == _GOAL_SIZE and not row["loss"]]
    top = {"ratio_floor": goal_rows[0]["ratio_floor"]} if goal_rows else {}
    return {**top, "rows": rows}


def latency(writes=200, nodes=NODES):
    """Write latency in ms without loss: at the leader, at a follower, and until all nodes have
    applied the write.

    `yardstick` is the lower bound: one data frame, one flash write, the acks of a majority, and the
    CPU time for them.
    """
    rows = []
    for count in nodes:
        for loop in LOOPS:
            cluster = BenchCluster(count, loop=loop)
            cluster.warm_up()
            yardstick_ms = _yardstick_us(cluster, count) / 1000
            at = {"leader": [], "follower": [], "all": []}
            for node_id in cluster.proposers(writes):
                where = "leader" if node_id == cluster.world.leader() else "follower"
                asked = cluster.write(node_id)
                at[where].append(asked.took_ms)
                cluster.wait(
                    lambda cluster=cluster, index=asked.index: _all_applied(cluster, index)
                )
                at["all"].append((cluster.world.now_us - asked.at_us) / 1000)
            row = {"nodes": count, "loop": loop}
            for where, times_ms in at.items():
                row |= spread(where, times_ms)
            row["yardstick"] = round(yardstick_ms, 3)
            row["ratio"] = round(row["leader_median"] / yardstick_ms, 3)
            rows.append(row)
    goal_rows = [row for row in rows if (row["nodes"], row["loop"]) == (_GOAL_SIZE, SPINS)]
    return {**({"ratio": goal_rows[0]["ratio"]} if goal_rows else {}), "rows": rows}


def _yardstick_us(cluster, nodes):
    """Return the lower bound for a write at the leader, with frames of real length. The leader
    processes one ack while the next is being transmitted.
    """
    cluster.lengths.clear()
    cluster.write(cluster.world.leader())
    cost = {name: part.us for name, part in TABLE.items()}
    write_us = 2 * cost["program"] + (cluster.lengths[APPEND] - 50) * cost["byte"]
    data_us = cost["encode"] + cost["entry"] + cluster.air_us(APPEND)
    receive_us = cost["decode"] + cost["entry"] + cost["handle"]
    ack_us = cost["encode"] + cluster.air_us(ACK)
    read_us = max(cost["decode"] + cost["handle"], cluster.air_us(ACK))
    core_us = cost["own"] + cost["core"] + cost["command"] + 3 * cost["work"]
    acks = min(nodes, VOTERS_MAX) // 2
    return data_us + receive_us + write_us + ack_us + acks * read_us + core_us


def throughput(offered=(25, 50, 100, 200, 400, 800, 1600), seconds=5, nodes=5):
    """Committed writes per second, for a given offered load across all nodes.

    `cap` is the airtime limit in percent. `busy` counts rejected writes. `fairness` is the slowest
    node's writes divided by the fastest node's. `reserve` is `full` if flash sectors were erased in
    advance, and `none` as after a long load, when the leader transfers leadership once.
    """
    rows = []
    for percent, reserve in ((30, "full"), (100, "full"), (30, "none"), (100, "none")):
        for rate in offered if reserve == "full" else offered[-3:]:
            cluster = BenchCluster(nodes, airtime_percent=percent)
            cluster.warm_up()
            cluster.rested()
            if reserve == "none":
                cluster.tire()
            before_us, terms = cluster.busy_us(), len(cluster.world.checks.leaders)
            asked = cluster.flood(rate, seconds)
            busy = (cluster.busy_us() - before_us) / (seconds * 1e6)
            done = [sum(_is_done(a, node_id) for a in asked) for node_id in cluster.world.nodes]
            rows.append(
                {
                    "cap": percent,
                    "reserve": reserve,
                    "offered": rate,
                    "committed": round(sum(done) / seconds, 1),
                    "busy": sum(a.code == BUSY for a in asked),
                    "airtime_share": round(busy, 3),
                    "fairness": round(min(done) / max(done), 3) if max(done) else 0.0,
                    "elections": len(cluster.world.checks.leaders) - terms,
                }
            )
    return {"most_committed": max(row["committed"] for row in rows), "rows": rows}


def _is_done(asked, node_id):
    return asked.node == node_id and asked.code == COMMITTED


def _all_applied(cluster, index):
    return all(node.raft.applied_index >= index for node in cluster.world.alive())


def failover(deaths=1000, nodes=5, cases=_FAILOVERS):
    """Failover time in ms, from the last frame of a leader that loses power to the next leader and
    to the next committed write.

    `split` is the share of elections that took more than one term.
    """
    rows = []
    for loss, loop in cases:
        cluster = BenchCluster(nodes, loss, loop=loop)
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
        row = {"loss": loss, "loop": loop, "deaths": deaths, "split": round(split / deaths, 4)}
        for what, times_ms in (("leader", leads), ("write", writes)):
            row |= spread(what, times_ms)
        rows.append(row)
    goal_rows = [row for row in rows if (row["loss"], row["loop"]) == (0.05, SPINS)]
    top = {"median_ms": goal_rows[0]["leader_median"], "p99_ms": goal_rows[0]["leader_p99"]}
    return {**(top if goal_rows else {}), "rows": rows}


def hand_over(times=200, nodes=5, losses=(0.0, 0.05)):
    """Write latency in ms at a follower, with and without a concurrent leadership transfer (as
    before a planned restart).
    """
    rows = []
    for loss in losses:
        cluster = BenchCluster(nodes, loss)
        cluster.warm_up()
        took_ms = {"stays": [], "leaves": []}
        for number in range(2 * times):
            leader = cluster.leader()
            writer = [node_id for node_id in cluster.world.nodes if node_id != leader][
                number // 2 % (nodes - 1)
            ]
            leaves = number % 2
            if leaves:
                cluster.world.nodes[leader].running.transfer_leadership()
                cluster.world.run(1)
            began_us = cluster.world.now_us
            cluster.write(writer)
            took_ms["leaves" if leaves else "stays"].append(
                (cluster.world.now_us - began_us) / 1000
            )
            cluster.settled()
            cluster.world.run(cluster.world.random.randrange(200))
        row = {"loss": loss}
        for what, all_ms in took_ms.items():
            row |= spread(what, all_ms)
        rows.append(row)
    return {"median_ms": rows[0]["leaves_median"], "rows": rows}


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
                off = [
                    node_id for node_id in cluster.world.nodes if node_id != cluster.world.leader()
                ][:count]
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


def site(writes=200, starts=40):
    """Start-up time and write latency of large clusters, in ms.

    The start-up time until the first leader is the slowest of many simultaneous starts, half of
    them with 10 % loss. The latency is measured at the leader and at other nodes. `ratio` is the
    slowdown of a write when 15 learners join five voters.
    """
    rows = []
    for voters, nodes in ((5, 5), (5, 20), (7, 20)):
        seeds = range(1, starts + 1)
        first_ms = [
            BenchCluster(nodes, loss, seed, voters=voters).first_leader_ms
            for seed in seeds
            for loss in (0, 0.1)
        ]
        cluster = BenchCluster(nodes, voters=voters)
        cluster.warm_up()
        leader, others = [], []
        for node_id in cluster.proposers(writes):
            times_ms = leader if node_id == cluster.world.leader() else others
            asked = cluster.write(node_id)
            times_ms.append(asked.took_ms)
            cluster.world.run(cluster.world.random.randrange(100))
        row = {"voters": voters, "nodes": nodes, "first_leader": round(max(first_ms))}
        for where, times_ms in (("leader", leader), ("other", others)):
            row |= spread(where, times_ms)
        rows.append(row)
    alone, crowded = [row["leader_median"] for row in rows[:2]]
    return {"ratio": round(crowded / alone, 3), "rows": rows}


def spread(what, times_ms):
    """Return the median and p99 of `times_ms` as table columns."""
    p99 = quantiles(times_ms, n=100, method="inclusive")[98]
    return {what + "_median": round(median(times_ms), 3), what + "_p99": round(p99, 3)}
