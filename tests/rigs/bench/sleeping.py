"""The benchmark of apps that call time.sleep, which must not disturb the cluster."""

from raftnow.tools.board_sim.app_node import AppNode
from tests.rigs.bench.cluster import BenchCluster, longest_gap_ms
from tests.rigs.common.output import Output

SLEEPS = (5, 750, 5000)
APP = """
import time

async def main(cluster):
    async with cluster.lock(cluster.node.name):
        print("enters")
        try:
            while True:
                began = time.ticks_ms()
                time.sleep_ms(%d)
                print("slept", time.ticks_diff(time.ticks_ms(), began))
        finally:
            print("leaves")
"""


def measure(sleep_ms: int, seconds: float, nodes: int = 3) -> dict:
    """Return one row of `sleeping_apps`."""
    output = Output()
    cluster = BenchCluster(nodes, kind=AppNode, observers=[output])
    world = cluster.world
    world.own_app = {"app": (APP % sleep_ms).encode()}
    # An app prints "enters" when it gets its lock, and "leaves" when it loses the lock.
    cluster.wait(lambda: [text for _, text in output.lines].count("enters") == nodes)

    leaders_before = len(world.checks.leaders)
    beats_us = cluster.record_heartbeats()
    world.run(1000 * seconds)

    lines = [text for _, text in output.lines]
    slept_ms = [int(line.split()[1]) for line in lines if line.startswith("slept")]
    row = {
        "sleep_ms": sleep_ms,
        "seconds": seconds,
        "elections": len(world.checks.leaders) - leaders_before,
        "locks_lost": lines.count("leaves"),
        "longest_gap": longest_gap_ms(beats_us),
        "most_late": max(slept_ms) - sleep_ms,
    }
    world.close()
    return row


def sleeping_apps(minutes: float = 10) -> list[dict]:
    """Three nodes hold a lock each, while their apps call `time.sleep_ms` in an endless loop.

    `longest_gap` is the longest time in ms between two heartbeats. `most_late` is the longest time
    in ms by which a sleep overran. Part of that delay comes from the simulator, which resumes an
    app only every 10 ms.
    """
    return [measure(sleep_ms, 60 * minutes) for sleep_ms in SLEEPS]
