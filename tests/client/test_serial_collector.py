"""A collector whose link to the host is a serial line, in a busy cluster with the timing model."""

import pytest

from raftnow.collector.serial import ADDRESS_SIZE, wrap
from raftnow.host_ui.client.bridge import BAUD
from raftnow.host_ui.client.requests import DONE
from raftnow.host_ui.model.model import SILENT_MS
from raftnow.tools.sim.radio import RXBUF_OVERHEAD
from raftnow.tools.sim.world import World
from rigs.bench.cluster import BenchCluster
from rigs.bench.viewer import POLL_US, Viewer

pytestmark = pytest.mark.slow

_BYTE_US = 10 * 1_000_000 / BAUD  # with a start bit and a stop bit
_RXBUF_BYTES = 8192  # as in collector/main.py, which only a board can import


class SerialViewer(Viewer):
    """A host behind a serial line. As on a board, the collector blocks while it writes to it."""

    is_serial = True

    def __init__(self, world: World) -> None:
        self._up_us = self._down_us = 0  # when the line is free, in each direction
        super().__init__(world)

    def _overhear(self, frame: bytes) -> None:
        if sum(len(each) + RXBUF_OVERHEAD for each in (frame, *self._frames)) <= _RXBUF_BYTES:
            super()._overhear(frame)

    def _to_collector(self, datagram: bytes) -> None:
        self._up_us = self._sent_us(self._up_us, datagram)
        self._world.at(self._up_us, self._datagrams.append, datagram)

    def _step_collector(self) -> None:
        if self._world.now_us + POLL_US / 2 >= self._down_us:
            super()._step_collector()

    def send(self, view) -> bool:
        at_us = max(self._world.now_us, self._down_us)
        self._world.at(at_us, self._world.send_from_outside, bytes(view))
        return True

    def sendto(self, datagram, address) -> None:
        self._down_us = self._sent_us(self._down_us, datagram)
        self._world.at(self._down_us, self._to_client, bytes(datagram))

    def _sent_us(self, free_us: int, datagram: bytes) -> int:
        size = len(wrap(bytes(ADDRESS_SIZE), datagram))
        return max(free_us, self._world.now_us) + round(size * _BYTE_US)


def test_backup_goes_before_overheard_frames():
    """A new client reads a full store as `raftnow backup` does, while three apps write."""
    cluster = BenchCluster(5)
    cluster.warm_up()
    cluster.fill_up(at_once=8)
    world, viewer = cluster.world, SerialViewer(cluster.world)
    client, began_ms, reading = viewer.client, world.now_ms, None

    def is_done() -> bool:
        nonlocal reading
        if reading is not None and reading.state == DONE:
            return True
        if client.leader is not None and (reading is None or reading.finished):
            reading = client.read(client.leader[1], int(world.now_ms))
        return False

    writers = [cluster.leader(), *cluster.followers()][:3]
    writes = sum(cluster.keep_writing(writers, 1, seconds=5, until=is_done))
    assert is_done() and viewer.collector.dropped > 0
    assert writes > 15 * (world.now_ms - began_ms) / 1000


def test_serial_collector_drops_only_under_load_and_still_shows_every_node():
    cluster = BenchCluster(12)
    world, client = cluster.world, SerialViewer(cluster.world).client
    client.polls_in_background = False
    world.run(3000)
    idle_drops, silences_ms = client.subscription.dropped, []
    world.run(1000)
    assert client.subscription.dropped == idle_drops

    def note_silence():
        silences_ms.append(world.now_ms - min(n.last_seen_ms for n in client.nodes.values()))

    cluster.keep_writing(list(world.nodes)[:5], 1, 3, until=note_silence)
    assert client.subscription.dropped > idle_drops
    assert len(client.nodes) == 12 and max(silences_ms) < SILENT_MS
