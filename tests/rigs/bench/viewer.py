"""A host that watches a simulated cluster: the real client and the real collector."""

from collections import deque
from random import Random

from raftnow.client.protocol.client import Client
from raftnow.collector.bridge import Collector
from raftnow.firmware.auth import cluster_hash, discovery_key_of
from raftnow.raft.wire.framing import FRAME_MAX
from raftnow.tools.sim.world import CLUSTER, SECRET_HEX, World

POLL_US = 10_000
_ADDRESS = ("127.0.0.1", 1)


class Viewer:
    """Causes the radio traffic of a viewer in `world`.

    This object serves as both the radio and the socket of the collector.

    Attributes:
        client: The client.protocol.client.Client, which knows what the viewer would show.
        collector: The collector.bridge.Collector.
    """

    channel = 1
    rssi = -50
    ticks_ms = 0
    mac = bytes(6)

    def __init__(self, world: World) -> None:
        secret = bytes.fromhex(SECRET_HEX)
        random_bytes = Random(world.seed + world.now_us).randbytes
        self.client = Client(CLUSTER, secret, random_bytes)
        self.frame = bytearray(FRAME_MAX)
        self._world = world
        self._frames: deque[bytes] = deque()
        self._datagrams: deque[bytes] = deque()
        key = discovery_key_of(secret)
        # `self` serves as both the collector's radio and its UDP socket.
        self.collector = Collector(self, self, key, cluster_hash(CLUSTER), random_bytes)
        self._is_open = True
        world.add_listener(self._on_frame)
        self._poll()

    def close(self) -> None:
        """Switch off the host and the collector."""
        self._is_open = False

    def _poll(self) -> None:
        """Run one step of the client and the collector. Repeat every POLL_US until `close`."""
        self.ticks_ms = int(self._world.now_ms)
        self.client.tick(self.ticks_ms)
        # The received frames would pile up in the client if nobody took them.
        self.client.received()
        for datagram in self.client.outgoing():
            self._to_collector(datagram)
        self._step_collector()
        if self._is_open:
            self._world.after(POLL_US, self._poll)

    def _on_frame(self, frame: bytes) -> None:
        if self._is_open:
            self._overhear(frame)

    def _overhear(self, frame: bytes) -> None:
        self._frames.append(frame)

    def _to_collector(self, datagram: bytes) -> None:
        self._datagrams.append(datagram)

    def _step_collector(self) -> None:
        self.collector.step(self.ticks_ms)

    def _to_client(self, datagram: bytes) -> None:
        self.client.datagram(datagram, self.ticks_ms)

    def receive(self) -> int:
        """Copy the next overheard frame into `self.frame`. Return its length, or 0 if none."""
        frame = self._frames.popleft() if self._frames else b""
        self.frame[: len(frame)] = frame
        return len(frame)

    def send(self, view: bytes | bytearray | memoryview) -> bool:
        self._world.send_from_outside(bytes(view))
        return True

    def recvfrom(self, size: int) -> tuple[bytes, tuple]:
        if not self._datagrams:
            raise BlockingIOError
        return self._datagrams.popleft(), _ADDRESS

    def sendto(self, datagram: bytes | bytearray | memoryview, address: tuple) -> None:
        self._to_client(bytes(datagram))
