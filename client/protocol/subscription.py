"""This host's subscription to the frames that a collector receives (collector.protocol)."""

from typing import Any

from raftnow.client.protocol import simulated
from raftnow.collector import protocol
from raftnow.firmware.auth import discovery_key_of

EVERY_MS = 1000
# The collector may still be starting, so retry at this shorter interval until it responds.
FIRST_EVERY_MS = 50


class Subscription:
    """A sans-IO subscription: send the `due_datagrams`, and pass received datagrams to `take`.

    Args:
        secret: The cluster secret.
        name: 4 bytes that are unique among the collector's clients.
    """

    def __init__(self, secret: bytes, name: bytes) -> None:
        self.name = name
        self.last_seen_ms: int | None = None  # when the collector last responded
        self.unanswered = 0  # renewals since `last_seen_ms`
        self.channel = None
        # Counts the datagrams from the collector that were lost.
        self.lost = 0
        # Counts the overheard frames for which the USB link had no room.
        self.dropped = 0
        # Counts how often the collector rejected a datagram from this host.
        self.rejected = 0
        self.rejection = None  # the message for the last rejection
        # The latest SimulationState, if the nodes are simulated.
        self.state = None
        # The message for the user if the collector rejects the subscription itself.
        self.denied = None
        self._nonce = bytes(protocol.NONCE_SIZE)
        # The sequence number of the last datagram that this host signed.
        self._sent_number = 0
        # The highest sequence number that the collector has acknowledged.
        self._acked_number = 0
        self._due_ms = 0
        self._ticks_ms = 0
        # The total of dropped frames in the collector's last WELCOME.
        self._dropped_total: int | None = None
        self._sequence = None  # the highest sequence number of a FRAMES datagram so far
        self._authenticator = protocol.authenticator(discovery_key_of(secret))

    def restart(self) -> None:
        """Subscribe at once to another collector, which has counters of its own."""
        self.unanswered = 0
        self._due_ms = 0
        self._sequence = None
        self._dropped_total = None

    def due_datagrams(self, now_ms: int) -> list[bytes]:
        """Return the datagrams to send now to keep the subscription alive."""
        if now_ms < self._due_ms:
            return []
        collector_has_answered = self.last_seen_ms is not None
        self._due_ms = now_ms + (EVERY_MS if collector_has_answered else FIRST_EVERY_MS)
        if collector_has_answered:
            self.unanswered += 1
        return [self.subscribe()]

    def has_expired(self, now_ms: int) -> bool:
        """Return True if the subscription has expired, because it was not renewed in time."""
        renewed_ms = self._due_ms - EVERY_MS
        return now_ms - renewed_ms >= protocol.SUBSCRIPTION_MS

    def take(self, datagram: bytes, now_ms: int) -> list[tuple[int, int, bytes, bytes]]:
        """Process a received datagram, which may be untrusted.

        Returns:
            The frames in it, each as (collector's ticks in ms, RSSI in dBm, MAC address, frame).
        """
        kind = protocol.kind_of(datagram)
        if kind == protocol.FRAMES:
            decoded = protocol.read_frames(datagram)
            if decoded is not None:
                sequence, frames = decoded
                self._count_gap(sequence)
                return frames
        elif kind == protocol.WELCOME:
            self._take_welcome(datagram, now_ms)
        elif kind == protocol.REJECTED:
            reason = protocol.read_rejected(datagram)
            self.rejected += 1
            self.rejection = protocol.REJECTION_TEXTS.get(reason, f"rejected for reason {reason}")
            if reason in (protocol.FULL, protocol.WRONG_SECRET):
                self.denied = self.rejection
        elif kind == simulated.STATE:
            state = simulated.SimulationState.read(self.simulators_content(datagram))
            if state is not None:
                self.state = state
        elif kind == protocol.PROVE and self.take_challenge(datagram):
            self._due_ms = now_ms  # Subscribe again at once, to answer the challenge.
            if self.last_seen_ms is not None:
                # The collector has answered before, and is still alive. Only the subscription is
                # gone, for example because it expired while this host slept.
                self.last_seen_ms = now_ms
                self.unanswered = 0
        return []

    def simulators_content(self, datagram: bytes) -> Any:
        """Return the content of a datagram that only a simulator sends, or None if it is forged."""
        return simulated.content_of(datagram, self._authenticator, self.name)

    def _take_welcome(self, datagram: bytes, now_ms: int) -> None:
        """Handle a WELCOME, with which the collector confirms the subscription."""
        welcome = protocol.read_welcome(self._authenticator, self.name, datagram)
        if welcome is None:
            return
        acked_number, ticks_ms, channel, dropped, nonce = welcome
        if acked_number <= self._acked_number:
            return  # A number that does not increase indicates a replay.

        self._acked_number = acked_number
        self._nonce = nonce
        self.channel = channel
        self.last_seen_ms = now_ms
        self.unanswered = 0
        self.denied = None

        # The collector reports a running total. Count only its increase since the last WELCOME.
        if self._dropped_total is not None:
            self.dropped += max(0, dropped - self._dropped_total)
        self._dropped_total = dropped

        if ticks_ms < self._ticks_ms:
            self._sequence = None  # The collector has restarted, and counts from 0 again.
        self._ticks_ms = ticks_ms

    def _count_gap(self, sequence: int) -> None:
        """Update `lost` from the `sequence` number of a FRAMES datagram."""
        if self._sequence is None:
            self._sequence = sequence  # Counting begins with this datagram.
        elif sequence > self._sequence:
            expected = self._sequence + 1
            self.lost += sequence - expected
            self._sequence = sequence
        elif self.lost > 0:
            self.lost -= 1  # This datagram is late, and was already counted as lost.

    def take_challenge(self, datagram: bytes) -> bool:
        """Store the nonce of a PROVE datagram. The collector expects it in our next datagrams.

        Returns:
            True if the nonce is new, which means that the collector ignored our earlier datagrams.
        """
        nonce = datagram[-protocol.NONCE_SIZE :]
        is_for_us = datagram == protocol.prove(self.name, nonce)
        if not is_for_us or nonce == self._nonce:
            return False
        self._nonce = nonce
        return True

    def subscribe(self, stays: bool = True) -> bytes:
        """Build a SUBSCRIBE datagram; with `stays` false, it unsubscribes."""
        return self.signed(protocol.SUBSCRIBE, bytes([stays]))

    def send(self, frame: bytes) -> bytes:
        """Build a SEND datagram that carries `frame`."""
        return self.signed(protocol.SEND, bytes(frame))

    def signed(self, kind: int, payload: bytes) -> bytes:
        """Build a signed datagram of `kind` that carries `payload`."""
        self._sent_number += 1
        return protocol.signed(
            self._authenticator, kind, self.name, self._nonce, self._sent_number, payload
        )
