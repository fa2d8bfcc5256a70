"""The demo's collector: the firmware's collector, extended with simulation controls."""

import json
import os
from collections import deque

from raftnow.collector.bridge import Collector
from raftnow.firmware.auth import cluster_hash
from raftnow.host_ui.client.cluster_config import ClusterConfig
from raftnow.host_ui.client.simulated import ACT, EVERY_MS, SimulationState
from raftnow.raft.wire import FRAME_MAX
from raftnow.tools.demo.world import LiveWorld

_RSSI = -50  # dBm: the nodes are close to the collector
_TICKS_MAX = 0x3FFFFFFF
_WAITING_MAX = 1000  # frames buffered between two steps of the collector
# The methods of LiveWorld that a client may call.
_ACTIONS = ("kill", "start", "set_input", "part", "heal", "run_at", "run_example")


class CollectorRadio:
    """The collector's radio in `world`, with the interface of firmware.board.espnow.EspNowRadio."""

    def __init__(self, world: LiveWorld):
        self.frame = bytearray(FRAME_MAX)
        self.rssi = _RSSI
        self.mac = b""
        self.ticks_ms = 0  # when the frame arrived, on the world's clock
        self._world = world
        self._waiting: deque = deque(maxlen=_WAITING_MAX)
        world.on_transmit = self._receive

    @property
    def channel(self):
        return self._world.channel()

    def _receive(self, node, frame):
        self._waiting.append((int(self._world.now_ms) & _TICKS_MAX, node.mac, frame))

    def receive(self):
        if not self._waiting:
            return 0
        self.ticks_ms, self.mac, frame = self._waiting.popleft()
        self.frame[: len(frame)] = frame
        return len(frame)

    def send(self, view):
        self._world.send_from_outside(bytes(view))
        return True


class SimulatedCollector(Collector):
    """A collector for simulated nodes.

    Args:
        cluster: The cluster's configuration.
        world: The world in which the nodes run.
        udp: A non-blocking socket, or any object with recvfrom(size) and sendto(datagram, address).
    """

    signed = (*Collector.signed, ACT)

    def __init__(self, cluster: ClusterConfig, world: LiveWorld, udp):
        names = [cluster_hash(cluster.network_name)]
        super().__init__(CollectorRadio(world), udp, cluster.discovery_key, names, os.urandom)
        self._world = world
        self._shown: tuple | None = None  # (speed, peripherals, example) as last sent
        self._show_at_s = 0.0

    def advance(self, now_s: float) -> None:
        """Bridge pending frames, and send the simulation state if it has changed or is due.

        Args:
            now_s: The caller's clock, needed because simulated time may be stopped.
        """
        self.step(int(self._world.now_ms))
        shown = self._world.speed, self._world.parts(), self._world.example
        if now_s >= self._show_at_s or shown != self._shown:
            self._shown = shown
            self._show_at_s = now_s + EVERY_MS / 1000
            state = SimulationState(int(self._world.now_ms), *shown)
            for subscriber in self._subscribers:
                self._send_to(
                    state.datagram(self._authenticator, subscriber.name), subscriber.address
                )

    def _subscribe(self, subscriber, stays, now_ms):
        if subscriber not in self._subscribers:
            self._show_at_s = 0.0  # send the state to a new subscriber immediately
        super()._subscribe(subscriber, stays, now_ms)

    def _handle(self, kind, payload, subscriber, now_ms):
        if kind != ACT:
            super()._handle(kind, payload, subscriber, now_ms)
        elif subscriber in self._subscribers:  # otherwise an attacker could replay an old datagram
            try:
                action, *args = json.loads(bytes(payload))
                if action in _ACTIONS:
                    getattr(self._world, action)(*args)
            except (KeyError, TypeError, ValueError):
                pass  # malformed: our clients never send this
