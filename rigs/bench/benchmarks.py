"""The benchmarks of airtime, and of losing the leader or the channel."""

from raftnow.raft.message import ACK, APPEND, COMMITTED
from raftnow.tools.sim.timing.model import FLASH_MHZ
from rigs.bench.cluster import BenchCluster, spread

_LOSSES = (0.0, 0.05, 0.2)
_IDLE_MS = 20_000


def airtime(writes=100, nodes=(3, 5, 7, 15), losses=_LOSSES):
    """Airtime per committed write, with sequential writes.

    `floor` is the minimum: one data frame and the acks of a majority. `idle_share` is the channel
    utilization of an idle cluster.
    """
    return [_airtime(writes, count, loss) for count in nodes for loss in losses]


def _airtime(writes: int, nodes: int, loss: float) -> dict:
    cluster = BenchCluster(nodes, loss)
    cluster.warm_up()
    idle = cluster.cost_us(lambda: cluster.world.run(_IDLE_MS), 1000 * _IDLE_MS)
    cluster.cost_us(lambda: cluster.write(cluster.world.leader()))
    acks = cluster.world.nodes[cluster.leader()].raft.configuration.majority - 1
    floor_us = cluster.air_us(APPEND) + acks * cluster.air_us(ACK)
    write_us = cluster.cost_us(lambda: list(map(cluster.write, cluster.proposers(writes))), writes)
    return {
        "nodes": nodes,
        "loss": loss,
        "us_per_write": round(write_us),
        "floor_us": floor_us,
        "idle_share": round(idle, 4),
    }


def failover(deaths=200, nodes=5, losses=_LOSSES, flash_mhz=FLASH_MHZ):
    """Failover time in ms, from the last frame of a leader that loses power to the next leader and
    to the next committed write.

    `split` is the share of elections that took more than one term.
    """
    rows = []
    for loss in losses:
        cluster = BenchCluster(nodes, loss, flash_mhz=flash_mhz)
        leads = []
        writes = []
        split = 0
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
    return rows


def hand_over(times=200, nodes=5, losses=(0.0, 0.05)):
    """Write latency in ms at a follower, with and without a concurrent leadership transfer (as
    before a planned restart).
    """
    rows = []
    for loss in losses:
        cluster = BenchCluster(nodes, loss)
        cluster.warm_up()
        stays_ms = []
        leaves_ms = []
        for number in range(2 * times):
            leader = cluster.leader()
            writer = cluster.followers()[number // 2 % (nodes - 1)]
            leaves = number % 2
            if leaves:
                cluster.world.admin.touch(leader, lambda raft: raft.transfer_to_successor())
                cluster.world.run(1)
            began_us = cluster.world.now_us
            cluster.write(writer)
            (leaves_ms if leaves else stays_ms).append((cluster.world.now_us - began_us) / 1000)
            cluster.settled()
            cluster.world.run(cluster.world.random.randrange(200))
        rows.append({"loss": loss} | spread("stays", stays_ms) | spread("leaves", leaves_ms))
    return rows


def jam(runs=100, nodes=5, seconds=10):
    """Recovery from jamming: for ten seconds, 90 % of all frames are lost while all nodes write.

    `lost` counts acknowledged writes that are missing afterwards. `leader` is the time in ms until
    there is a leader again.
    """
    leads = []
    committed = 0
    lost = 0
    for seed in range(1, runs + 1):
        cluster = BenchCluster(nodes, seed=seed)
        cluster.warm_up()
        cluster.world.links.lose(0.9)
        asked = cluster.flood(20, seconds)
        cluster.world.links.lose(0)
        ends_us = cluster.world.now_us
        cluster.wait(cluster.world.leader)
        leads.append((cluster.world.now_us - ends_us) / 1000)
        cluster.settled()
        said = [a for a in asked if a.code == COMMITTED]
        committed += len(said)
        log = cluster.world.checks.committed
        lost += sum(not any(a.command in entry[2] for entry in log) for a in said)
    row = {"runs": runs, "committed": committed, "lost": lost}
    return [row | spread("leader", leads)]
