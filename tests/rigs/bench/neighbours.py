"""The benchmark of several clusters on one radio channel."""

from collections.abc import Sequence

from raftnow.raft.wire.message import COMMITTED
from tests.rigs.bench.cluster import BenchCluster, median_and_p99
from tests.rigs.network.shared_channel import send_as_neighbour

_WRITES_PER_S = 2
_LOAD_MAX = 0.9


def shared_channel(
    nodes: Sequence[int] = (5, 20), clusters_max: int = 16, seconds: int = 30
) -> list[dict]:
    """How many clusters one channel bears. All are in range of each other, and each writes twice a
    second.

    One cluster is measured. Each of the others replays the frames of a cluster that was alone, so
    it does not react to the crowding. There is no other Wi-Fi traffic.

    `busy` is the share of time for which the channel is occupied, and `load` is the share for
    which the leader's processor is. The `write` columns are in ms. `borne` is true if there is no
    election, every write is committed, and a tenth of the leader's time is left for its app.
    Clusters are added until that is false.
    """
    rows = []
    for count in nodes:
        tape = _record(count, seconds)
        for clusters in range(1, clusters_max + 1):
            rows.append(_measure(count, clusters, tape, seconds))
            if not rows[-1]["borne"]:
                break
    return rows


def _record(nodes: int, seconds: int) -> list[tuple[int, bytes]]:
    """Return (time in µs, frame) of all frames that a lone cluster with another secret sends."""
    neighbour = BenchCluster(nodes, seed=2, cluster="neighbour", secret="11" * 32)
    neighbour.warm_up()
    world = neighbour.world
    began_us = world.now_us
    tape = []
    world.add_listener(lambda frame: tape.append((world.now_us - began_us, frame)))
    neighbour.flood(_WRITES_PER_S, seconds)
    return tape


def _measure(nodes: int, clusters: int, tape: list[tuple[int, bytes]], seconds: int) -> dict:
    """Return a row of `shared_channel`."""
    cluster = BenchCluster(nodes)
    cluster.warm_up()
    world = cluster.world
    total_us = 1_000_000 * seconds
    for number in range(1, clusters):
        # Each neighbour begins at another point of the tape, so that they are not in step.
        offset_us = world.random.randrange(total_us)
        for at_us, frame in tape:
            world.after((at_us + offset_us) % total_us, send_as_neighbour, world, number, frame)

    leaders = len(world.checks.leaders)
    processor = world.nodes[cluster.leader()].processor
    assert processor is not None
    working_us = processor.busy_us
    busy_us = cluster.busy_us()
    writes = cluster.flood(_WRITES_PER_S, seconds)
    row = {
        "nodes": nodes,
        "clusters": clusters,
        "busy": round((cluster.busy_us() - busy_us) / total_us, 3),
        "load": round((processor.busy_us - working_us) / total_us, 2),
    }

    cluster.wait(lambda: all(write.took_ms is not None for write in writes))
    times_ms = [write.took_ms or 0 for write in writes]
    are_committed = all(write.code == COMMITTED for write in writes)
    is_undisturbed = are_committed and len(world.checks.leaders) == leaders
    is_borne = is_undisturbed and row["load"] <= _LOAD_MAX
    return row | median_and_p99("write", times_ms) | {"borne": is_borne}


def summary(rows: list[dict]) -> str:
    """Return the sentence of the Home Assistant guide, from the `rows` of `shared_channel`."""
    most = {row["nodes"]: row["clusters"] for row in rows if row["borne"]}
    figures = ", or ".join(
        f"{clusters} clusters of {nodes} nodes" for nodes, clusters in most.items()
    )
    link = "[a simulation](../reference/benchmarks.md#shared_channel)"
    return (
        f"In {link} where each cluster writes {_WRITES_PER_S} times a second,"
        f" one channel carries **{figures}**.\n"
    )
