"""Keeps this host subscribed to a collector, which sends it all frames (collector.protocol)."""

from raftnow.collector import protocol
from raftnow.host_ui.client import simulated
from raftnow.raft.auth import SecretRing

EVERY_MS = 1000
FIRST_EVERY_MS = 50  # until the collector answers: it may have just started


class Subscription:
    """`secret`: the cluster's, in bytes. `name`: 4 bytes that no other client has. The caller sends
    what `due` returns, and passes each datagram that arrives to `take`."""

    def __init__(self, secret: bytes, name: bytes):
        self.name = name
        self.last_seen_ms = None  # when the collector last answered; None: never
        self.channel = None
        self.lost = 0  # datagrams of the collector that did not arrive
        self.rejected = 0  # how many of our frames it did not send
        self.rejection = None  # why it rejected the last one, as a sentence
        self.state = None  # of simulated nodes (host_ui.client.simulated)
        self.denied = None  # why it rejects the subscription, as a sentence
        self._nonce = bytes(protocol.NONCE_SIZE)
        self._number = 0  # of the last datagram that we signed
        self._answered = 0  # of the last datagram that the collector answered
        self._due_ms = 0
        self._ticks_ms = 0
        self._sequence = None
        self.use_secret(secret)

    def use_secret(self, secret: bytes) -> None:
        """From now on, `secret` is the cluster's."""
        self._authenticator = protocol.authenticator(SecretRing(secret).discovery_key(0))

    def due(self, now_ms: int) -> list[bytes]:
        """The datagrams to send now, so that the subscription does not end."""
        if now_ms < self._due_ms:
            return []
        self._due_ms = now_ms + (FIRST_EVERY_MS if self.last_seen_ms is None else EVERY_MS)
        return [self.subscribe()]

    def take(self, datagram: bytes, now_ms: int) -> list[tuple[int, int, bytes, bytes]]:
        """Take any datagram. Returns the frames in it, each as (collector's ticks in ms, RSSI in
        dBm, MAC, frame)."""
        kind = protocol.kind_of(datagram)
        if kind == protocol.FRAMES:
            read = protocol.read_frames(datagram)
            if read is not None:
                self._count_gap(read[0])
                return read[1]
        elif kind == protocol.WELCOME:
            read = protocol.read_welcome(self._authenticator, self.name, datagram)
            # A lower number is a recorded datagram that somebody sends again.
            if read is not None and read[0] > self._answered:
                self._answered, ticks_ms, self.channel, self._nonce = read
                if ticks_ms < self._ticks_ms:
                    self._sequence = None  # it restarted, and counts from 0 again
                self._ticks_ms = ticks_ms
                self.last_seen_ms = now_ms
                self.denied = None
        elif kind == protocol.REJECTED:
            reason = protocol.read_rejected(datagram)
            self.rejected += 1
            self.rejection = protocol.REJECTION_TEXTS.get(reason, "rejected for reason %s" % reason)
            if reason in (protocol.FULL, protocol.WRONG_SECRET):
                self.denied = self.rejection
        elif kind == simulated.STATE:
            self.state = (
                simulated.SimulationState.read(datagram, self._authenticator, self.name)
                or self.state
            )
        elif kind == protocol.PROVE and self.challenged(datagram):
            self._due_ms = now_ms
            if self.last_seen_ms is not None:
                self.last_seen_ms = now_ms  # it forgot us while this host slept
        return []

    def _count_gap(self, sequence):
        last = sequence - 1 if self._sequence is None else self._sequence
        # One that arrives late was counted as lost.
        self.lost = max(0, self.lost + (sequence - last - 1 if sequence > last else -1))
        self._sequence = max(sequence, last)

    def challenged(self, datagram: bytes) -> bool:
        """Take a PROVE datagram. It has a new nonce, which our next datagrams must contain to show
        that we have the secret. True if the nonce is new: the collector ignored what we sent
        before."""
        nonce = datagram[-protocol.NONCE_SIZE :]
        if datagram != protocol.prove(self.name, nonce) or nonce == self._nonce:
            return False
        self._nonce = nonce
        return True

    def subscribe(self, stays: bool = True) -> bytes:
        """A SUBSCRIBE datagram; without `stays`, it ends the subscription."""
        return self.signed(protocol.SUBSCRIBE, bytes([stays]))

    def send(self, frame: bytes) -> bytes:
        """A SEND datagram that carries `frame`."""
        return self.signed(protocol.SEND, bytes(frame))

    def signed(self, kind: int, said: bytes) -> bytes:
        """A signed datagram of that `kind`, with the content `said`."""
        self._number += 1
        return protocol.signed(
            self._authenticator, kind, self.name, self._nonce, self._number, said
        )
