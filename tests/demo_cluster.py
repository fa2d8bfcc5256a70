"""The demo as the tests of clients use it.

    with DemoCluster() as cluster, cluster.link() as link:
        cluster.kill(1)
        assert link.wait_leader(5, other_than=1) == 2

The store holds the demo's first values.

Node 1 is the leader, and the live node with the lowest id wins each election. Clients cannot tell
that the nodes are simulated, and those in this process use the simulator's clock. So a busy host
slows a test down, but causes no election and no timeout.
"""

import asyncio
import contextlib
import itertools
import socket
import tempfile
import threading
import time
from collections import deque
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftnow.collector import protocol
from raftnow.host_ui import watch
from raftnow.host_ui.client import connection, link, simulated
from raftnow.raft.message import FORWARD
from raftnow.tools.demo.demo import STEP_S, Demo
from raftnow.tools.demo.world import LiveWorld, random_ranges
from tests.waiting import wait_until


def is_forward(datagram: bytes) -> bool:
    """Return whether a datagram from a client carries a write."""
    is_frame = protocol.kind_of(datagram) == protocol.SEND
    return is_frame and datagram[protocol.CONTENT_AT + 1] == FORWARD


class LossySocket:
    """Wraps the collector's socket, to lose or delay what passes between it and its clients.

    Attributes:
        is_down: While true, all datagrams are lost.
        delay_ms: The latency in each direction.
        loses: Called with each datagram from a client; if it returns true, that one is lost.
        on_sent: Called with each datagram from the collector.
    """

    def __init__(self, udp: socket.socket, world: LiveWorld):
        self.is_down = False
        self.delay_ms = 0
        self.loses: Callable[[bytes], object] = lambda datagram: False
        self.on_sent: Callable[[bytes], object] = lambda datagram: None
        self._udp = udp
        self._world = world
        self._incoming: deque = deque()  # (arrival in ms, datagram, address)
        self._outgoing: deque = deque()

    def recvfrom(self, size: int) -> tuple[bytes, object]:
        with contextlib.suppress(BlockingIOError):
            while True:
                datagram, address = self._udp.recvfrom(size)
                if not self.is_down and not self.loses(datagram):
                    self._incoming.append((self._world.now_ms + self.delay_ms, datagram, address))
        if not self._is_due(self._incoming):
            raise BlockingIOError
        return self._incoming.popleft()[1:]

    def sendto(self, datagram: bytes, address: object) -> None:
        if not self.is_down and protocol.kind_of(datagram) != simulated.STATE:
            self.on_sent(bytes(datagram))
            self._outgoing.append((self._world.now_ms + self.delay_ms, bytes(datagram), address))

    def deliver(self) -> None:
        while self._is_due(self._outgoing):
            self._udp.sendto(*self._outgoing.popleft()[1:])

    def _is_due(self, queue: deque) -> bool:
        return bool(queue) and queue[0][0] <= self._world.now_ms


class DemoCluster(Demo):
    """`nodes` nodes whose configs have `settings`.

    Args:
        threaded: If false, time passes only while a client waits, and as fast as the host
            can simulate it. A GUI, a web server or another process needs the demo's thread.
    """

    def __init__(self, nodes: int = 5, threaded: bool = False, names=(), **settings):
        self._folder = tempfile.TemporaryDirectory()
        super().__init__(
            nodes,
            seed=1,
            file=Path(self._folder.name, "cluster.toml"),
            names=names,
            settings=settings,
        )
        self.name, self.secret, self.port = (
            self.cluster.network_name,
            self.cluster.secret,
            self.cluster.port,
        )
        self.nodes = self.world.nodes
        self.network = self._collector._udp = LossySocket(self._udp, self.world)
        self.lock = threading.RLock()  # hold it to touch the world while the thread runs
        self._threaded = threaded
        self._virtual_s = itertools.count(0, STEP_S)
        self._patch = pytest.MonkeyPatch()
        for node, timeouts in enumerate(sorted(random_ranges(nodes, 1)), 1):
            self.nodes[node].random_range = timeouts

    def __enter__(self) -> "DemoCluster":
        assert self.world.run_until_true(self.world.leader, 5000) == 1
        assert self.world.run_until_true(lambda: all(self.world.stores().values()), 5000)
        clock = SimpleNamespace(**vars(time))
        clock.monotonic, clock.sleep = lambda: self.world.now_ms / 1000, self.sleep
        self._patch.setattr(link, "clock_ms", lambda: int(self.world.now_ms))
        self._patch.setattr(link, "time", clock)
        self._patch.setattr(watch, "time", clock)
        self._patch.setattr(link, "select", SimpleNamespace(select=lambda *a: self.sleep(a[-1])))
        if self._threaded:
            super().__enter__()
        else:
            self._patch.setattr(connection, "pause", self._pause)
        return self

    async def _pause(self) -> None:
        self.sleep(connection.TICK_S)
        await asyncio.sleep(0)

    def __exit__(self, *_) -> None:
        if self._threaded:
            super().__exit__()
        self._udp.close()
        self._mark.close()
        self._patch.undo()
        self._folder.cleanup()

    def link(self) -> link.Link:
        return link.Link.to(self.cluster)

    def sleep(self, seconds: float) -> None:
        """Let `seconds` of simulated time pass."""
        end_ms = self.world.now_ms + 1000 * seconds
        if self._threaded:
            wait_until(lambda: self.world.now_ms >= end_ms)
        while self.world.now_ms < end_ms:
            self._step(next(self._virtual_s))

    def kill(self, node: int) -> None:
        with self.lock:
            self.world.kill(node)

    def revive(self, node: int) -> None:
        with self.lock:
            self.world.start(node)

    def inject(self, datagram: bytes) -> None:
        """Send any datagram to all subscribed clients."""
        with self.lock:
            for subscriber in self._collector._subscribers:
                self.network.sendto(datagram, subscriber.address)

    @property
    def subscribed(self) -> bool:
        return bool(self._collector._subscribers)

    def _step(self, now_s: float) -> None:
        with self.lock:
            super()._step(now_s)
            self.network.deliver()
