"""The benchmark of a collector whose link to the host is a serial line."""

from raftnow.collector.serial import ADDRESS_SIZE, wrap
from raftnow.host_ui.client.bridge import BAUD
from raftnow.host_ui.client.requests import DONE, Reading
from raftnow.tools.sim.node import RXBUF_OVERHEAD
from raftnow.tools.sim.world import World
from rigs.bench.cluster import BenchCluster
from rigs.bench.viewer import POLL_US, Viewer

_BYTE_US = 10 * 1_000_000 / BAUD  # with a start bit and a stop bit
_RXBUF_BYTES = 8192  # as in collector/main.py, which only a board can import
_LIMIT_S = 30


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


def serial_backup(backups=5, nodes=(5, 15)):
    """The `seconds` for a backup of a full store through a serial collector at 115200 baud, while
    three apps write without a pause; the worst of `backups`, each by a new client.

    `dropped` is the share of all frames that the collector did not forward. Its processor takes no
    time. A backup is given up after 30 s.
    """
    rows = []
    for count in nodes:
        cluster = BenchCluster(count)
        cluster.warm_up()
        keys = cluster.fill_up()
        runs = [_back_up(cluster) for _ in range(backups)]
        worst = max(runs, key=lambda run: run["seconds"])
        rows.append({"nodes": count, "keys": keys} | worst)
    return {"rows": rows}


def _back_up(cluster: BenchCluster) -> dict[str, float]:
    """Connect a client and read the store as `raftnow backup` does, while three apps write."""
    world = cluster.world
    viewer, began_ms = SerialViewer(world), world.now_ms
    client = viewer.client
    reading: Reading | None = None

    def is_done() -> bool:
        nonlocal reading
        if reading is not None and reading.state == DONE:
            return True
        if client.leader is not None and (reading is None or reading.finished):
            reading = client.read(client.leader[1], int(world.now_ms))
        return False

    writers = [cluster.leader(), *cluster.followers()][:3]
    writes = sum(cluster.keep_writing(writers, 1, _LIMIT_S, until=is_done))
    viewer.close()
    seconds, dropped = (world.now_ms - began_ms) / 1000, viewer.collector.dropped
    return {
        "seconds": round(seconds, 1),
        "writes_per_s": round(writes / seconds),
        "dropped": round(dropped / (dropped + client.frames), 2),
    }
