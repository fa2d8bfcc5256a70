"""Passes frames between ESP-NOW and UDP. It cannot read them.

Each frame that the radio hears goes to all subscribed clients, several in one datagram. Each frame
from a subscribed client goes to the radio, up to a limit per second (collector/protocol.py).
"""

from hashlib import sha256
from struct import unpack_from

from raftnow.collector import protocol
from raftnow.raft.message import const
from raftnow.raft.wire import TAG_SIZE

_BATCH_MS = const(10)  # a frame waits at most this long for others to fill the datagram
_FRAMES_PER_STEP = const(32)
_DATAGRAMS_PER_STEP = const(8)
# Clients may send a frame each _FRAME_EVERY_MS, and after a pause this many at once.
_BURST = const(20)
_FRAME_EVERY_MS = const(10)
_NO_MAC = bytes(6)
_NONCE_SEED_SIZE = const(16)
_NONCE_MS = const(4000)  # between two nonces; the one before stays valid for as long again


class _Subscriber:
    """The client `name` of a host, at `address`."""

    def __init__(self, name, address):
        self.name = name
        self.address = address
        self.number = 0  # of its last datagram
        self.until_ms = 0


class Collector:
    """`radio`: a firmware.radio.espnow.EspNowRadio; `udp`: a bound, non-blocking UDP socket;
    `discovery_key`: the discovery key (raft.auth); `clusters`: the hashes that it is found by;
    `random_bytes(n)`; `finder`: a collector.finder.ChannelFinder, None for a channel that stays."""

    signed = (protocol.SUBSCRIBE, protocol.SEND)  # the kinds that need a signature

    def __init__(self, radio, udp, discovery_key, clusters, random_bytes, finder=None):
        self._radio = radio
        self._udp = udp
        self._finder = finder
        self._clusters = clusters
        self._authenticator = protocol.authenticator(discovery_key)
        self._random_bytes = random_bytes
        self._nonce_seed = random_bytes(_NONCE_SEED_SIZE)
        self._batch = protocol.Batch()
        self._batch_since_ms = 0
        self._subscribers = []
        self._budget = _BURST
        self._budget_at_ms = 0

    def step(self, now_ms):
        """Pass on what waits in both directions. Returns how long to wait for more at most (ms)."""
        self._poll_radio(now_ms)
        self._poll_udp(now_ms)
        idle_ms = 100
        if self._finder is not None:
            idle_ms = max(0, min(idle_ms, self._finder.tick(now_ms) - now_ms))
        if not len(self._batch):
            return idle_ms
        wait_ms = self._batch_since_ms + _BATCH_MS - now_ms
        if wait_ms <= 0:
            self._flush()
            return idle_ms
        return min(idle_ms, wait_ms)

    def _poll_radio(self, now_ms):
        radio = self._radio
        for _ in range(_FRAMES_PER_STEP):
            length = radio.receive()
            if not length:
                return
            if self._finder is not None:
                self._finder.on_frame(radio.frame, length, now_ms)
            if not self._subscribers:
                continue
            if not len(self._batch):
                self._batch_since_ms = now_ms
            record = radio.ticks_ms, radio.rssi, radio.mac, radio.frame, length
            if not self._batch.add(*record):
                self._flush()
                self._batch.add(*record)
                self._batch_since_ms = now_ms

    def _flush(self):
        datagram = self._batch.take()
        for subscriber in self._subscribers:
            self._send_to(datagram, subscriber.address)

    def _send_to(self, datagram, address):
        try:
            self._udp.sendto(datagram, address)
        except OSError:
            pass  # no buffer or no route: the host sees a gap in the sequence

    def _poll_udp(self, now_ms):
        self._forget(now_ms)
        for _ in range(_DATAGRAMS_PER_STEP):
            try:
                datagram, address = self._udp.recvfrom(protocol.DATAGRAM_MAX)
            except OSError:
                return
            kind = protocol.kind_of(datagram)
            if kind == protocol.FIND and len(datagram) == protocol.FIND_SIZE:
                if datagram[4] | datagram[5] << 8 in self._clusters:
                    name = bytes(datagram[6 : 6 + protocol.NAME_SIZE])
                    self._prove(_Subscriber(name, address), now_ms)
            elif kind in self.signed and len(datagram) >= protocol.CONTENT_AT + TAG_SIZE:
                self._admit(kind, memoryview(datagram), address, now_ms)

    def _prove(self, subscriber, now_ms):
        nonce = self._nonce_for(subscriber, now_ms)
        self._send_to(protocol.prove(subscriber.name, nonce), subscriber.address)

    def _nonce_for(self, subscriber, at_ms):
        """The nonce for that client at `at_ms`. It is computed, not saved: so strangers cannot
        fill the memory."""
        whose = "%r %d" % (subscriber.address, at_ms // _NONCE_MS)
        digest = sha256(self._nonce_seed + subscriber.name + whose.encode()).digest()
        return digest[: protocol.NONCE_SIZE]

    def _admit(self, kind, datagram, address, now_ms):
        """Check a signed datagram, and do what it asks or reject it."""
        at = protocol.HEAD_SIZE
        name = bytes(datagram[at : at + protocol.NAME_SIZE])
        nonce = datagram[at + protocol.NAME_SIZE : protocol.NUMBER_AT]
        number = unpack_from("<I", datagram, protocol.NUMBER_AT)[0]
        end = len(datagram) - TAG_SIZE
        requester = _Subscriber(name, address)
        known = self._nonce_for(requester, now_ms), self._nonce_for(requester, now_ms - _NONCE_MS)
        if nonce not in known:
            self._prove(requester, now_ms)
        elif not self._authenticator.verify(datagram, end):
            self._send_to(protocol.rejected(protocol.WRONG_SECRET), address)
        else:
            subscriber = self._find(name) or requester
            if number > subscriber.number:  # if not, it is a recording
                subscriber.number = number
                subscriber.address = address
                self._handle(kind, datagram[protocol.CONTENT_AT : end], subscriber, now_ms)

    def _handle(self, kind, said, subscriber, now_ms):
        """Do what a valid datagram with the content `said` asks."""
        if kind == protocol.SEND:
            self._send(said, subscriber, now_ms)
        elif len(said) == 1:
            self._subscribe(subscriber, said[0], now_ms)

    def _find(self, name):
        for subscriber in self._subscribers:
            if subscriber.name == name:
                return subscriber
        return None

    def _subscribe(self, subscriber, stays, now_ms):
        is_new = subscriber not in self._subscribers
        if not stays:
            if not is_new:
                self._unsubscribe(subscriber)
            return
        if is_new:
            if len(self._subscribers) == protocol.SUBSCRIBERS_MAX:
                self._send_to(protocol.rejected(protocol.FULL), subscriber.address)
                return
            self._subscribers.append(subscriber)
        subscriber.until_ms = now_ms + protocol.SUBSCRIPTION_MS
        told = subscriber.name, subscriber.number, now_ms & 0x3FFFFFFF, self._radio.channel
        nonce = self._nonce_for(subscriber, now_ms)
        self._send_to(protocol.welcome(self._authenticator, *told, nonce), subscriber.address)

    def _unsubscribe(self, subscriber):
        """End a subscription. The new seed makes its datagrams useless as recordings."""
        self._subscribers.remove(subscriber)
        self._nonce_seed = self._random_bytes(_NONCE_SEED_SIZE)

    def _forget(self, now_ms):
        for subscriber in self._subscribers:
            if now_ms >= subscriber.until_ms:
                self._unsubscribe(subscriber)
                return

    def _send(self, frame, subscriber, now_ms):
        earned = (now_ms - self._budget_at_ms) // _FRAME_EVERY_MS
        self._budget = min(_BURST, self._budget + earned)
        self._budget_at_ms += earned * _FRAME_EVERY_MS
        if subscriber not in self._subscribers:
            reason = protocol.NOT_SUBSCRIBED
        elif not protocol.frame_length_ok(len(frame)):
            reason = protocol.BAD_LENGTH
        elif not self._budget:
            reason = protocol.TOO_FAST
        elif not self._radio.send(frame):
            reason = protocol.RADIO_FAILED
        else:
            self._budget -= 1
            if len(self._subscribers) > 1:
                self._forward(frame, subscriber)
            return
        self._send_to(protocol.rejected(reason), subscriber.address)

    def _forward(self, frame, sender):
        """Pass a frame of one client to the other clients: the radio does not hear itself."""
        if len(self._batch):
            self._flush()
        self._batch.add(self._radio.ticks_ms, 0, _NO_MAC, frame, len(frame))
        datagram = self._batch.take()
        for subscriber in self._subscribers:
            # The sender gets an empty datagram: without it, it would see a gap in the sequence.
            own = datagram[: protocol.FRAMES_HEAD_SIZE] if subscriber is sender else datagram
            self._send_to(own, subscriber.address)
