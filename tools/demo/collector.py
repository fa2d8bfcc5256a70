"""The demo's collector: the firmware's collector, extended with simulation controls."""

import json
import os
from typing import Any, Protocol

from raftnow.collector.bridge import Collector, Subscriber
from raftnow.firmware.auth import cluster_hash
from raftnow.host_ui.client.cluster_config import ClusterConfig
from raftnow.host_ui.client.simulated import ACT, EVERY_MS, SimulationState
from raftnow.tools.demo.live import LiveCluster

# A client may call these methods of LiveCluster.
_ACTIONS = ("kill", "start", "set_input", "part", "heal", "run_at", "run_example")


class Datagrams(Protocol):
    """A non-blocking UDP socket, or something like it."""

    def recvfrom(self, size: int, /) -> tuple[bytes, Any]: ...
    def sendto(self, datagram: bytes, address: Any, /) -> object: ...


class SimulatedCollector(Collector):
    """A collector for simulated nodes.

    Args:
        cluster: The cluster's configuration.
        live: The simulated nodes.
        udp: The connection to its clients.
    """

    signed = (*Collector.signed, ACT)

    def __init__(self, cluster: ClusterConfig, live: LiveCluster, udp: Datagrams) -> None:
        names = [cluster_hash(cluster.network_name)]
        super().__init__(live.radio, udp, cluster.discovery_key, names, os.urandom)
        self._live = live
        # These are the fields of the last SimulationState that was sent, except for its time.
        self._sent_fields: tuple | None = None
        self._send_at_s = 0.0

    def advance(self, now_s: float) -> None:
        """Bridge pending frames, and send the simulation state if it has changed or is due.

        Args:
            now_s: The real time. Simulated time would not do, because the user can pause it.
        """
        self.step(int(self._live.world.now_ms))
        live = self._live
        fields = live.speed, live.parts(), live.example, live.heals, live.app_start
        if now_s >= self._send_at_s or fields != self._sent_fields:
            self._sent_fields = fields
            self._send_at_s = now_s + EVERY_MS / 1000
            state = SimulationState(int(self._live.world.now_ms), *fields)
            for subscriber in self.subscribers:
                datagram = state.datagram(self.authenticator, subscriber.name)
                self.send_to(datagram, subscriber.address)

    def subscribe(self, subscriber: Subscriber, stays: int, now_ms: int) -> None:
        if subscriber not in self.subscribers:
            self._send_at_s = 0.0  # A new subscriber gets the state immediately.
        super().subscribe(subscriber, stays, now_ms)

    def handle(self, kind: int, payload: memoryview, subscriber: Subscriber, now_ms: int) -> None:
        """Perform the action in an ACT datagram. Handle other kinds as a real collector does."""
        if kind != ACT:
            super().handle(kind, payload, subscriber, now_ms)
        elif subscriber in self.subscribers:
            # Only a current subscriber may act, so that an attacker cannot replay old datagrams.
            try:
                action, *args = json.loads(bytes(payload))
                if action in _ACTIONS:
                    getattr(self._live, action)(*args)
            except (KeyError, TypeError, ValueError):
                pass  # The datagram is malformed, so it is not from one of our clients.
