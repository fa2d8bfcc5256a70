"""A home in memory: a router, and a broker that keeps what MQTT 5 has it keep for one client."""

from struct import pack, unpack_from

from raftnow.firmware.gateway.mqtt import _length

_TAKEN_OVER = 0x8E
_NOT_FOUND = 201
_SCAN_MS = 120  # on each channel
_JOIN_MS = 700
_MALFORMED = 0x81
_KEEP_ALIVE_TIMEOUT = 0x8D


def is_legal_topic(topic: str) -> bool:
    """Mosquitto's rule for PUBLISH: no wildcards, control characters or Unicode noncharacters."""
    for code in map(ord, topic):
        if code < 0x20 or 0x7F <= code <= 0x9F or 0xFDD0 <= code <= 0xFDEF:
            return False
        if code & 0xFFFF >= 0xFFFE or chr(code) in "+#":
            return False
    return True


class MemoryRouter:
    """The Wi-Fi of one node, and its way into the home. `broker`: the MemoryBroker that is there;
    `clock()`: ms. Whoever looks for the router does not hear the cluster meanwhile."""

    def __init__(self, broker, clock):
        self.broker = broker
        self.tries = 0
        self.channel = 1
        self._clock = clock
        self._since_ms = None  # when it began to look for the router
        self._joined = 0  # the channel on which it is in the network

    def tune(self, channel):
        if self._since_ms is None:
            self.channel = channel
        return self.channel == channel

    def listens(self):
        """The channel on which it hears others now, 0: none."""
        if self._since_ms is None:
            return self.channel
        broker = self.broker
        passed_ms = self._clock() - self._since_ms - broker.channel * _SCAN_MS
        self.channel = broker.channel if broker.has_router and passed_ms >= 0 else 0
        if not self.channel or broker.rejection:
            self._joined = 0
        elif passed_ms >= _JOIN_MS and not self._joined:
            self._joined = self.channel
        return self.channel

    def join(self):
        self.tries += 1
        self._since_ms = self._clock()

    def is_connected(self):
        return self.listens() and self._joined == self.channel

    def failure_reason(self):
        return self.broker.rejection or _NOT_FOUND

    def settle(self):
        return self.channel

    def leave(self, channel):
        self._since_ms = None
        self._joined = 0
        self.channel = channel

    def connect(self, host, port):
        return _Stream(self.broker)


class MemoryBroker:
    """`kept`: {topic: text} that is retained; `reason`: why it lets nobody in, 0: it does;
    `rejection`: why the router does not; `clock()`: ms."""

    def __init__(self, clock):
        self.clock = clock
        self.disconnects = []  # the reason of each connection that it ended for a client's fault
        self.has_router = True
        self.channel = 1
        self.rejection = 0
        self.reason = 0
        self.kept = {}
        self.said = []  # (topic, text), in order
        self.most_at_once = 0  # bytes that a node has sent without a ping behind them
        self.connection = None
        self._asked = []  # (number, topic, text) that nobody has acknowledged
        self._number = 0

    def _connection(self) -> "_Stream":
        assert self.connection is not None, "no gateway is connected"
        return self.connection

    def publish_to_client(self, topic, text):
        """Somebody says `text` there, at most once."""
        self._connection().deliver(0, 0, topic, text)

    def want(self, topic, text):
        """The same, at least once."""
        self._number += 1
        self._asked.append((self._number, topic, text))
        if self.connection is not None:
            self.connection.deliver(2, *self._asked[-1])

    def unacknowledged(self) -> int:
        return len(self._asked)

    def in_hand(self):
        """How many changes the node has read, and has not acknowledged."""
        return len(self._asked) - self._connection().count_unread(b"/set")

    def disconnect(self, reason: int) -> None:
        self.disconnects.append(reason)
        self._connection().send_packet(0xE0, bytes([reason]))
        self.connection = None

    def check_keep_alive(self, stream: "_Stream") -> None:
        """MQTT 5, 3.1.2.10: only packets from the client count."""
        if stream is self.connection and self.clock() - stream.sent_ms > stream.keep_alive_s * 1500:
            self.disconnect(_KEEP_ALIVE_TIMEOUT)

    def let_in(self, stream):
        if self.reason:
            stream.send_packet(0x20, bytes([0, self.reason, 0]))
            return
        if self.connection is not None:
            self.connection.send_packet(0xE0, bytes([_TAKEN_OVER]))
        self.connection = stream
        stream.send_packet(0x20, b"\0\0\0")
        for asked in self._asked:
            stream.deliver(2, *asked)

    def handle_packet(self, stream, kind, body):
        stream.sent_ms = self.clock()
        if kind == 0x10:
            stream.keep_alive_s = unpack_from(">H", body, 8)[0]
            self.let_in(stream)
        elif stream is not self.connection:
            return
        elif kind == 0xC0:
            stream.send_packet(0xD0, b"")
        elif kind == 0x40:
            number = unpack_from(">H", body)[0]
            self._asked = [asked for asked in self._asked if asked[0] != number]
        elif kind & 0xF0 == 0x30:
            size = unpack_from(">H", body)[0]
            topic, text = str(body[2 : 2 + size], "utf-8"), str(body[3 + size :], "utf-8")
            if not is_legal_topic(topic):
                self.disconnect(_MALFORMED)
                return
            self.said.append((topic, text))
            if kind & 1 and text:
                self.kept[topic] = text
            elif kind & 1:
                self.kept.pop(topic, None)
        elif kind == 0x82:
            for topic in sorted(self.kept):
                if topic.startswith("raftnow/") and topic.count("/") == 3:
                    stream.deliver(0, 0, topic, self.kept[topic])


class _Stream:
    def __init__(self, broker):
        self._broker = broker
        self.sent_ms = self.keep_alive_s = 0
        self.is_stalled = False  # the broker reads nothing, and the socket's buffer is full
        self._to_node = b""
        self._to_broker = b""
        self._unpinged = 0  # bytes that a chip's Wi-Fi may have to keep

    def send_packet(self, kind, body):
        size = len(body)
        length = [size] if size < 128 else [size & 127 | 128, size >> 7]
        self.send_raw(bytes([kind] + length) + body)

    def send_raw(self, data: bytes) -> None:
        self._to_node += data

    def deliver(self, flags, number, topic, text):
        data = topic.encode()
        number = pack(">H", number) if number else b""
        self.send_packet(
            0x30 | flags, pack(">H", len(data)) + data + number + b"\0" + text.encode()
        )

    def is_open(self):
        return True

    def count_unread(self, part):
        return self._to_node.count(part)

    def read(self):
        """Packets come in pieces, and many at once."""
        self._broker.check_keep_alive(self)
        data, self._to_node = self._to_node[:507], self._to_node[507:]
        return data

    def write(self, data):
        if self.is_stalled:
            return 0
        self._to_broker += data[:500]
        self._unpinged += len(data[:500])
        self._broker.most_at_once = max(self._broker.most_at_once, self._unpinged)
        while True:
            size, begin = _length(self._to_broker, 1)
            if not begin or len(self._to_broker) < begin + size:
                return len(data[:500])
            kind, body = self._to_broker[0], self._to_broker[begin : begin + size]
            self._to_broker = self._to_broker[begin + size :]
            if kind == 0xC0:
                self._unpinged = len(self._to_broker)
            self._broker.handle_packet(self, kind, body)

    def close(self):
        if self._broker.connection is self:
            self._broker.connection = None
