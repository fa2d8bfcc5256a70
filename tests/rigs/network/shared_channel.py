"""Simulated clusters on one radio channel. Each World has its own air, so frames are copied."""

from collections.abc import Sequence
from functools import partial

from raftnow.raft.wire.framing import SRC_AT
from raftnow.tools.rates import MBITS
from raftnow.tools.sim.world import World

_SLICE_MS = 2


def send_as_neighbour(world: World, number: int, frame: bytes) -> None:
    """Transmit `frame` in `world` from a station of the neighbouring cluster `number`.

    The station contends for the channel like a node. It is in range of all nodes.
    """
    mac = b"\x06far" + bytes([number, frame[SRC_AT]])
    if mac not in world.air.stations:
        config = world.nodes[1].config
        # Its radio is off, which only keeps it from receiving.
        world.air.station(mac, config.channel, on=False, rate=MBITS[config.rate])
    world.transmit(0, mac, frame)


class SharedChannel:
    """Runs `worlds` side by side. Each one hears the others' frames, at most _SLICE_MS late."""

    def __init__(self, worlds: Sequence[World]) -> None:
        self._worlds = worlds
        for number, world in enumerate(worlds):
            world.add_listener(partial(self._copy_frame, number))

    def _copy_frame(self, number: int, frame: bytes) -> None:
        source = self._worlds[number]
        for world in self._worlds:
            if world is not source:
                at_us = max(world.now_us, source.now_us)
                world.at(at_us, send_as_neighbour, world, number, frame)

    def run(self, ms: int) -> None:
        for _ in range(0, ms, _SLICE_MS):
            for world in self._worlds:
                world.run(_SLICE_MS)
