"""Leader stability in topologies where some nodes cannot reach each other."""

from multiprocessing import Pool

from raftnow.raft.message import ACK
from raftnow.tools.sim.world import World

_SETTLE_MS = 30_000
_LOSS = 0.1  # share of frames that each link loses
_LOSSY, _HEAVY_LOSS = "60 % loss on every link", 0.6
_WEAK = 0.7  # loss rate of frames from a node with a weak battery


def _weak(world):
    for node_id in (4, 5):
        for other in world.nodes.values():
            world.air.set_loss(_WEAK, world.nodes[node_id].mac, other.mac)


LAYOUTS = {
    "fully connected": lambda world: None,
    "a chain of five": lambda world: world.partition([[1, 2], [2, 3], [3, 4], [4, 5]]),
    "two cells, node 3 in both": lambda world: world.partition([[1, 2, 3], [3, 4, 5]]),
    "two weak batteries": _weak,
    _LOSSY: lambda world: world.lose(_HEAVY_LOSS),
}


def layouts(minutes=60):
    """Leader changes per hour without any node failure, at 10 % loss, and the acks per second of
    the idle cluster. These nodes take no processor time.
    """
    with Pool() as pool:
        rows = pool.starmap(_watch, [(name, minutes) for name in LAYOUTS], 1)
    return {"rows": rows}


def _watch(name, minutes):
    world, acks = World(1), 0

    def overhear(frame):
        nonlocal acks
        acks += frame[1] == ACK

    world.lose(_LOSS)
    LAYOUTS[name](world)
    world.run(_SETTLE_MS)
    led = len(world.checks.leaders)
    world.add_listener(overhear)
    world.run(60_000 * minutes)
    return {
        "layout": name,
        "loss": _HEAVY_LOSS if name == _LOSSY else _LOSS,
        "minutes": minutes,
        "changes_an_hour": round(60 * (len(world.checks.leaders) - led) / minutes, 1),
        "acks_a_second": round(acks / 60 / minutes, 1),
    }
