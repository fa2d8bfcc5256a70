"""The benchmark of apps that call time.sleep, which must not disturb the cluster."""

from itertools import pairwise

from raftnow.raft.message import APPEND
from raftnow.raft.wire import TYPE_AT
from raftnow.tools.sim.board.app_node import AppNode, Output
from rigs.bench.cluster import BenchCluster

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
    cluster.wait(lambda: sum(text == "enters" for _, text in output.lines) == nodes)
    terms = len(world.checks.leaders)
    beats_us = []
    world.add_listener(lambda frame: frame[TYPE_AT] == APPEND and beats_us.append(world.now_us))
    world.run(1000 * seconds)
    lines = [text for _, text in output.lines]
    slept_ms = [int(line.split()[1]) for line in lines if line.startswith("slept")]
    row = {
        "sleep_ms": sleep_ms,
        "seconds": seconds,
        "elections": len(world.checks.leaders) - terms,
        "locks_lost": lines.count("leaves"),
        "longest_gap": round(max(b - a for a, b in pairwise(beats_us)) / 1000),
        "most_late": max(slept_ms) - sleep_ms,
    }
    world.close()
    return row


def sleeping_apps(minutes=10):
    """Three nodes hold a lock each, while their apps call `time.sleep_ms` in an endless loop.

    `longest_gap` is the longest time in ms between two heartbeats, and `most_late` the most by
    which a sleep has ended late. A simulated app resumes only every 10 ms, which adds to that.
    """
    return [measure(sleep_ms, 60 * minutes) for sleep_ms in SLEEPS]
