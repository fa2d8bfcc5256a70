"""Another raftnow cluster on the same channel, as in a lab or in a classroom."""

from collections.abc import Callable
from functools import cache

from raftnow.firmware.store.kvstore import set_command
from raftnow.tools.sim.world import World

_MAC = b"\x02other"
_SETTINGS = {"cluster": "next door", "secret": "11" * 32}
_WRITES = 6
_WRITE_MS = 500


@cache
def _recording() -> list[tuple[int, bytes]]:
    """Return (µs, frame) for three nodes that start, elect a leader, and write in turn."""
    world = World(1, 3, settings=_SETTINGS, is_checked=False)
    frames = []
    world.add_listener(lambda frame: frames.append((world.now_us, frame)))
    for number in range(_WRITES):
        world.run(_WRITE_MS)
        world.propose(1 + number % 3, set_command("lamp", number))
    return frames


def add_second_cluster(world: World, channel: Callable[[], int] = lambda: 1) -> None:
    """Let all nodes of `world` hear another cluster from now on, on `channel()`.

    A recording is played in a loop, which is much faster than simulating the other nodes.
    """
    world.air.station(_MAC, channel())
    for at_us, frame in _recording():
        world.after(at_us, world.transmit, 0, _MAC, frame)
    world.after(1000 * _WRITES * _WRITE_MS, add_second_cluster, world, channel)
