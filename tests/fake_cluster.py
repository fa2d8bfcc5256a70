"""Boards and a collector in one thread, with a real UDP socket, for tests of the client.

The boards' drivers are real, and so is the collector; their radio, flash and clock are not. When
this thread had to wait, they catch up step by step: a busy computer causes no election.

    with FakeCluster() as cluster:
        link = Link("127.0.0.1", cluster.port, cluster.name, cluster.key)
"""

import os
import socket
import threading
import time

from raftnow.collector.relay import Collector
from raftnow.raft.auth import KeyRing, cluster_hash
from raftnow.raft.message import FOLLOWER, FORWARD
from tests.portable.testbed import Testbed

KEY = b"a key of the tests, 32 bytes....."[:32]


class CollectorRadio:
    """The collector's radio in `cluster`."""

    channel = 6

    def __init__(self, cluster):
        self.waiting = []  # (time in ms, number, frame)
        self.heard = 0
        self._cluster = cluster

    def receive(self):
        if not self.waiting:
            return 0
        self.ticks_ms, number, self.frame = self.waiting.pop(0)
        self.mac, self.rssi = bytes([2, 0, 0, 0, 0, number]), -40 - 3 * number
        self.heard += 1
        return len(self.frame)

    def send(self, frame):
        self._cluster.from_pc(bytes(frame))
        return True


class FakeCluster(Testbed):
    """`nodes` boards, whose configs have `settings`; board `leader` leads from the start."""

    def __init__(self, nodes=5, name="test", key=KEY, leader=1, **settings):
        super().__init__(nodes, False, cluster=name, key=key.hex(), faults=True, **settings)
        self.name = name
        self.key = key
        self.mute = False  # True: the collector does not answer
        self.delay_ms = 0  # of the network between collector and PC, each way
        self._on_their_way = [], []  # datagrams: (when they arrive, datagram, address)
        self.answer_forwards = True
        self._socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._socket.bind(("127.0.0.1", 0))
        self._socket.setblocking(False)
        self.port = self._socket.getsockname()[1]
        self._radio = CollectorRadio(self)
        clusters = (cluster_hash(name),)
        keeper = KeyRing(key).discovery_key(0)
        self._collector = Collector(self._radio, self, keeper, clusters, os.urandom)
        self._candidate = leader
        self._orders = []
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def __enter__(self):
        self.boot(*self.boards)
        while self._candidate and self.boards:
            self.run(self.step_ms)
        self._thread.start()
        return self

    def __exit__(self, *_):
        self._stop.set()
        self._thread.join(5)
        self._socket.close()

    # For tests: the thread of the cluster carries these out.

    def elect(self, node):
        """Let board `node` become the leader; there must be none now."""
        self._orders.append(lambda: setattr(self, "_candidate", node))

    def kill(self, node):
        self._orders.append(self[node].off)

    def revive(self, node):
        self._orders.append(self[node].boot)

    def inject(self, datagram):
        """Send any datagram to the PC."""
        self._orders.append(lambda: self.to_pc(datagram))

    @property
    def heard(self):
        """How many frames the collector has heard."""
        return self._radio.heard

    @property
    def subscribed(self):
        return bool(self._collector._subscribers)

    def wait(self, seconds):
        self._stop.wait(seconds)

    # The thread.

    def _run(self):
        began = time.monotonic() - self.now_ms / 1000
        while not self._stop.wait(self.step_ms / 1000):
            while self.now_ms < (time.monotonic() - began) * 1000:
                while self._orders:
                    self._orders.pop(0)()
                self.run(self.step_ms)
                if self.mute:
                    self._radio.waiting.clear()
                    self._lose_all()
                else:
                    self._collector.step(self.now_ms)
                self._deliver()

    def _lose_all(self):
        """Drop the datagrams that arrived while the collector was off."""
        try:
            while True:
                self._socket.recvfrom(2048)
        except BlockingIOError:
            pass

    def run(self, ms):
        super().run(ms)
        self.frames.clear()
        if not self._candidate:
            return
        for board in self.on():  # the others do not ask for votes meanwhile
            if board.number != self._candidate:
                board.raft.election_at_ms = self.now_ms + 1000
            elif board.raft.role == FOLLOWER:  # not if it is already waiting for votes
                board.raft.election_at_ms = self.now_ms
        if self.leader() is self[self._candidate]:
            self._candidate = None

    def said(self, number, frame):
        super().said(number, frame)
        self._radio.waiting.append((self.now_ms, number, frame))

    def from_pc(self, frame):
        """Send `frame` by the collector's radio."""
        if frame[1] == FORWARD and not self.answer_forwards:
            return
        for board in self.on():
            board.radio.heard.append(frame)

    # The collector's socket.

    def recvfrom(self, size):
        coming = self._on_their_way[0]
        try:
            while True:
                coming.append((self.now_ms + self.delay_ms, *self._socket.recvfrom(size)))
        except BlockingIOError:
            if coming and self.now_ms >= coming[0][0]:
                return coming.pop(0)[1:]
            raise

    def sendto(self, data, address):
        self._on_their_way[1].append((self.now_ms + self.delay_ms, bytes(data), address))

    def _deliver(self):
        going = self._on_their_way[1]
        while going and self.now_ms >= going[0][0]:
            self._socket.sendto(*going.pop(0)[1:])

    def to_pc(self, data):
        for subscriber in self._collector._subscribers:
            self.sendto(data, subscriber.address)
