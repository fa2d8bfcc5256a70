"""An in-memory MQTT 5 broker with the session state of one client."""

from struct import pack, unpack_from

from raftnow.firmware.wifi.mqtt import read_length
from raftnow.tools.sim.medium.memory_router import MemoryNetwork

_TAKEN_OVER = 0x8E
_MALFORMED = 0x81
_KEEP_ALIVE_TIMEOUT = 0x8D
_SESSION_EXPIRY_AT = 12  # its offset in our client's CONNECT


def is_legal_topic(topic: str) -> bool:
    """Apply Mosquitto's rule for PUBLISH: no wildcards, control characters or noncharacters."""
    for code in map(ord, topic):
        if code < 0x20 or 0x7F <= code <= 0x9F or 0xFDD0 <= code <= 0xFDEF:
            return False
        if code & 0xFFFF >= 0xFFFE or chr(code) in "+#":
            return False
    return True


def _matches(topic_filter: str, topic: str) -> bool:
    """Return True if `topic` matches a filter whose only wildcard is "+"."""
    wanted = topic_filter.split("/")
    levels = topic.split("/")
    return len(wanted) == len(levels) and all(
        [wanted[at] in ("+", level) for at, level in enumerate(levels)]
    )


class _Datagrams:
    """A UDP socket to a server behind the router of `broker`."""

    def __init__(self, broker, host, port):
        self._broker = broker
        self._to = host, port
        self._responses = []
        broker.udp_sockets += 1

    def is_open(self):
        return True

    def write(self, data):
        self._responses = self._broker.serve_udp(self._to, bytes(data))
        return len(data)

    def read(self):
        if self._responses and self._responses[0][0] <= self._broker.clock():
            return self._responses.pop(0)[1]
        return b""

    def close(self):
        self._broker.udp_sockets -= 1


class MemoryBroker(MemoryNetwork):
    """A network with an MQTT 5 broker that serves one client at a time.

    Attributes:
        kept: The retained messages, {topic: payload}.
        reason: The CONNACK reason code; 0 accepts connections.
        subscription_reason: The SUBACK reason code; 0 accepts subscriptions.
        serve_udp: `serve_udp((host, port), datagram)` stands for the other servers. It returns a
            list of (time of arrival in ms, response). By default, none of them answers.
        udp_sockets: The number of open UDP sockets.
    """

    def __init__(self, clock):
        super().__init__(clock)
        self.disconnects = []  # reason code of each disconnect caused by a client error
        self.reason = 0
        self.subscription_reason = 0
        self.serve_udp = lambda to, datagram: []
        self.udp_sockets = 0
        self.kept = {}
        self.said = []  # published (topic, payload), in order
        self.most_at_once = 0  # the most bytes that a node has sent without a following ping
        self.connection = None
        self._unacked = []  # unacknowledged (packet id, topic, payload)
        self._number = 0
        self._expires_ms = -1  # the session ends then, unless the client is connected

    def connect(self, router, host, port, is_udp):
        return _Datagrams(self, host, port) if is_udp else _Stream(self)

    def set_router(self, channel):
        super().set_router(channel)
        if self.connection is not None:
            self.disconnect(0x8B)  # the server is shutting down

    def _connection(self) -> "_Stream":
        assert self.connection is not None, "no gateway is connected"
        return self.connection

    def publish_to_client(self, topic, text):
        """Publish `text` to the client with QoS 0 (at most once)."""
        self._connection().deliver(0, 0, topic, text)

    def want(self, topic, text):
        """Publish `text` to the client with QoS 1 (at least once)."""
        self._number += 1
        self._unacked.append((self._number, topic, text))
        if self.connection is not None:
            self.connection.deliver(2, *self._unacked[-1])

    def unacknowledged(self) -> int:
        return len(self._unacked)

    def unacked_writes(self):
        """Return the number of writes that the node has read but not yet acknowledged."""
        return len(self._unacked) - self._connection().count_unread(b"/set")

    def disconnect(self, reason: int) -> None:
        self.disconnects.append(reason)
        self._connection().send_packet(0xE0, bytes([reason]))
        self.drop_connection()

    def drop_connection(self) -> None:
        """End the connection. Its session remains until it expires."""
        self._expires_ms = self.clock() + 1000 * self._connection().session_expiry_s
        self.connection = None

    def check_keep_alive(self, stream: "_Stream") -> None:
        """MQTT 5, 3.1.2.10: only packets from the client count."""
        if stream is self.connection and self.clock() - stream.sent_ms > stream.keep_alive_s * 1500:
            self.disconnect(_KEEP_ALIVE_TIMEOUT)

    def let_in(self, stream):
        if self.reason:
            stream.send_packet(0x20, bytes([0, self.reason, 0]))
            return
        has_session = self.connection is not None or self.clock() < self._expires_ms
        if self.connection is not None:
            self.connection.send_packet(0xE0, bytes([_TAKEN_OVER]))
        if not has_session:
            self._unacked = []
        self.connection = stream
        stream.send_packet(0x20, bytes([has_session, 0, 0]))
        for message in self._unacked:
            stream.deliver(2, *message)

    def handle_packet(self, stream, kind, body):
        stream.sent_ms = self.clock()
        if kind == 0x10:
            stream.keep_alive_s = unpack_from(">H", body, 8)[0]
            stream.session_expiry_s = unpack_from(">I", body, _SESSION_EXPIRY_AT)[0]
            self.let_in(stream)
        elif stream is not self.connection:
            return
        elif kind == 0xC0:
            stream.send_packet(0xD0, b"")
        elif kind == 0x40:
            number = unpack_from(">H", body)[0]
            self._unacked = [message for message in self._unacked if message[0] != number]
        elif kind & 0xF0 == 0x30:
            size = unpack_from(">H", body)[0]
            topic = str(body[2 : 2 + size], "utf-8")
            text = str(body[3 + size :], "utf-8")
            if not is_legal_topic(topic):
                self.disconnect(_MALFORMED)
                return
            self.said.append((topic, text))
            if kind & 1 and text:
                self.kept[topic] = text
            elif kind & 1:
                self.kept.pop(topic, None)
        elif kind == 0x82:
            self._subscribe(stream, body)

    def _subscribe(self, stream: "_Stream", body: bytes) -> None:
        """Answer a SUBSCRIBE without properties, and resend the retained messages that match."""
        filters = {}
        at = 3
        while at < len(body):
            end = at + 2 + unpack_from(">H", body, at)[0]
            filters[str(body[at + 2 : end], "utf-8")] = body[end]
            at = end + 1
        stream.send_packet(0x90, body[:3] + bytes([self.subscription_reason] * len(filters)))
        for topic_filter, options in filters.items():
            if not self.subscription_reason and not options & 0x20:  # Retain Handling
                for topic in sorted(self.kept):
                    if _matches(topic_filter, topic):
                        stream.deliver(0, 0, topic, self.kept[topic])


class _Stream:
    def __init__(self, broker):
        self._broker = broker
        self.sent_ms = 0
        self.keep_alive_s = 0
        self.session_expiry_s = 0
        self.is_stalled = False  # the broker reads nothing, and the socket's buffer is full
        self._to_node = b""
        self._to_broker = b""
        self._unpinged = 0  # bytes that the Wi-Fi stack may still have to buffer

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
        """Return the next bytes of the stream, regardless of packet boundaries."""
        self._broker.check_keep_alive(self)
        data = self._to_node[:507]
        self._to_node = self._to_node[507:]
        return data

    def write(self, data):
        if self.is_stalled:
            return 0
        self._to_broker += data[:500]
        self._unpinged += len(data[:500])
        self._broker.most_at_once = max(self._broker.most_at_once, self._unpinged)
        while True:
            size, begin = read_length(self._to_broker, 1)
            if not begin or len(self._to_broker) < begin + size:
                return len(data[:500])
            kind = self._to_broker[0]
            body = self._to_broker[begin : begin + size]
            self._to_broker = self._to_broker[begin + size :]
            if kind == 0xC0:
                self._unpinged = len(self._to_broker)
            self._broker.handle_packet(self, kind, body)

    def close(self):
        if self._broker.connection is self:
            self._broker.drop_connection()
