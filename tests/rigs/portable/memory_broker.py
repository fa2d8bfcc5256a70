"""An in-memory MQTT 5 broker with the session state of one client."""

from struct import pack, unpack_from

from raftnow.firmware.home_assistant.mqtt import read_length
from raftnow.tools.sim.medium.memory_router import MemoryNetwork

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

    from raftnow.raft.interfaces import Buffer

# The first byte of each type of packet (MQTT 5, 2.1.2).
_CONNECT = 0x10
_CONNACK = 0x20
_PUBLISH = 0x30
_PUBACK = 0x40
_SUBSCRIBE = 0x82
_SUBACK = 0x90
_UNSUBSCRIBE = 0xA2
_UNSUBACK = 0xB0
_PINGREQ = 0xC0
_PINGRESP = 0xD0
_DISCONNECT = 0xE0
_TYPE_MASK = 0xF0

# The flags of a PUBLISH.
_RETAIN = 1
_QOS_0 = 0
_QOS_1 = 2
_DUP = 8

# A PUBLISH with QoS 0 has no packet id.
_NO_PACKET_ID = 0

# The subscription options that leave out the client's own messages, and the retained ones.
_NO_LOCAL = 0x04
_SKIP_RETAINED = 0x20

_NOT_AUTHORIZED = 0x87  # the reason code of a PUBACK for a denied message

# The reason codes of a DISCONNECT.
_MALFORMED = 0x81
_SHUTTING_DOWN = 0x8B
_KEEP_ALIVE_TIMEOUT = 0x8D
_TAKEN_OVER = 0x8E

# The offsets of fields in our client's CONNECT.
_KEEP_ALIVE_AT = 8
_SESSION_EXPIRY_AT = 12
_PACKET_MAX_AT = 17

# One call moves at most this many bytes, so that packets get split as on a real socket.
_READ_MAX = 507
_WRITE_MAX = 500


def is_legal_topic(topic: str) -> bool:
    """Apply Mosquitto's rule for PUBLISH: no wildcards, control characters or noncharacters."""
    for code in map(ord, topic):
        is_control = code < 0x20 or 0x7F <= code <= 0x9F
        is_noncharacter = 0xFDD0 <= code <= 0xFDEF or code & 0xFFFF >= 0xFFFE
        if is_control or is_noncharacter or chr(code) in "+#":
            return False
    return True


def _matches(topic_filter: str, topic: str) -> bool:
    """Return True if `topic` matches a filter whose only wildcard is "+"."""
    filter_levels = topic_filter.split("/")
    levels = topic.split("/")
    if len(filter_levels) != len(levels):
        return False
    return all([filter_levels[at] in ("+", level) for at, level in enumerate(levels)])


class _Datagrams:
    """A UDP socket to a server behind the router of `broker`."""

    def __init__(self, broker: "MemoryBroker", host: str, port: int) -> None:
        self._broker = broker
        self._to = host, port
        self._responses = []
        broker.udp_sockets += 1

    def is_open(self) -> bool:
        return True

    def write(self, data: "Buffer") -> int:
        """Send a datagram. Its responses replace any that have not been read."""
        self._responses = self._broker.serve_udp(self._to, bytes(data))
        return len(data)

    def read(self) -> bytes:
        """Return the next datagram that has arrived by now, or b""."""
        if not self._responses:
            return b""
        arrival_ms, response = self._responses[0]
        if arrival_ms > self._broker.clock():
            return b""
        self._responses.pop(0)
        return response

    def close(self) -> None:
        self._broker.udp_sockets -= 1


class MemoryBroker(MemoryNetwork):
    """A network with an MQTT 5 broker that serves one client at a time.

    Attributes:
        retained: The retained messages, {topic: payload}.
        reason: The CONNACK reason code; 0 accepts connections.
        subscription_reason: The SUBACK reason code; 0 accepts subscriptions.
        readable, writable: The access rules: the prefixes of the topics that the client may use. As
            with Mosquitto, a subscription to other topics succeeds, but delivers nothing.
        serve_udp: `serve_udp((host, port), datagram)` stands for the other servers. It returns a
            list of (time of arrival in ms, response). By default, none of them answers.
        last_id: The packet id of the last message with QoS 1.
        reuses_ids: True to take the lowest free packet id, as HiveMQ does. Mosquitto counts, and
            begins again in each session.
        udp_sockets: The number of open UDP sockets.
    """

    def __init__(self, clock: "Callable[[], float]") -> None:
        super().__init__(clock)
        # Whenever the broker drops a client for an error, it adds the reason code to this list.
        self.disconnects = []
        self.reason = 0
        self.subscription_reason = 0
        self.readable: tuple[str, ...] = ("",)
        self.writable: tuple[str, ...] = ("",)
        self.serve_udp = lambda to, datagram: []
        self.udp_sockets = 0
        self.retained = {}
        # The client's messages in order, each as (topic, payload).
        self.published = []
        # The largest number of bytes that a node has sent between two pings.
        self.most_at_once = 0
        self.connection = None
        # The unacknowledged messages, each as (packet id, topic, payload).
        self._unacked = []
        # The ids of those that were sent to a connection, even if nobody has read them. Mosquitto
        # sends these again with the flag DUP, and those that it has only queued without.
        self._sent = set()
        self.last_id = 0
        self.reuses_ids = False
        self._subscriptions = {}  # {topic filter: its options}
        self.echoes = 0  # how many of its own messages with QoS 0 the client has got back
        # When the session ends, unless the client is connected.
        self._session_end_ms = -1

    def connect(self, router: object, host: str, port: int, is_udp: bool) -> "_Datagrams | _Stream":
        return _Datagrams(self, host, port) if is_udp else _Stream(self)

    def set_router(self, channel: int) -> None:
        """Restart the router on `channel`, or switch it off if `channel` is 0.

        Either way, the client loses its connection.
        """
        super().set_router(channel)
        if self.connection is not None:
            self.disconnect(_SHUTTING_DOWN)

    def _connection(self) -> "_Stream":
        assert self.connection is not None, "no gateway is connected"
        return self.connection

    def publish_to_client(self, topic: str, text: str) -> None:
        """Publish `text` to the client with QoS 0 (at most once)."""
        self._connection().deliver(_QOS_0, _NO_PACKET_ID, topic, text)

    def publish_qos_1(self, topic: str, text: str) -> None:
        """Publish `text` to the client with QoS 1 (at least once)."""
        if not topic.startswith(self.readable):
            return
        self.last_id = self.last_id % 0xFFFF + 1
        if self.reuses_ids:
            taken = {message[0] for message in self._unacked}
            self.last_id = min(set(range(1, len(taken) + 2)) - taken)
        self._unacked.append((self.last_id, topic, text))
        if self.connection is not None:
            self._deliver(self.connection, self._unacked[-1])

    def _deliver(self, stream: "_Stream", message: tuple[int, str, str]) -> None:
        stream.deliver(_QOS_1 | (_DUP if message[0] in self._sent else 0), *message)
        self._sent.add(message[0])

    def unacknowledged(self) -> int:
        """Return the number of QoS 1 messages that the node has not acknowledged."""
        return len(self._unacked)

    def unacked_writes(self) -> int:
        """Return the number of writes that the node has read but not yet acknowledged."""
        # The topic of each write ends in "/set".
        unread_writes = self._connection().count_unread(b"/set")
        return len(self._unacked) - unread_writes

    def disconnect(self, reason: int) -> None:
        self.disconnects.append(reason)
        self._connection().send_packet(_DISCONNECT, bytes([reason]))
        self.drop_connection()

    def lose_session(self) -> None:
        """Restart without persistence."""
        self._connection().session_expiry_s = 0
        self.disconnect(_SHUTTING_DOWN)
        self._subscriptions = {}

    def has_subscriptions(self) -> bool:
        return bool(self._subscriptions)

    def drop_connection(self) -> None:
        """End the connection. Its session remains until it expires."""
        self._session_end_ms = self.clock() + 1000 * self._connection().session_expiry_s
        self.connection = None

    def check_keep_alive(self, stream: "_Stream") -> None:
        """Disconnect a client that has sent nothing for 1.5 keep-alives (MQTT 5, 3.1.2.10)."""
        silent_ms = self.clock() - stream.sent_ms
        limit_ms = 1500 * stream.keep_alive_s
        if stream is self.connection and silent_ms > limit_ms:
            self.disconnect(_KEEP_ALIVE_TIMEOUT)

    def answer_connect(self, stream: "_Stream") -> None:
        """Answer a CONNECT on `stream`. The new client takes over any existing session."""
        # A CONNACK has three bytes: whether a session exists, the reason code, and 0 for no
        # properties. A reason code other than 0 refuses the client.
        if self.reason:
            stream.send_packet(_CONNACK, bytes([0, self.reason, 0]))
            return

        has_session = self.connection is not None or self.clock() < self._session_end_ms
        if self.connection is not None:
            # The previous client is still connected.
            self.connection.send_packet(_DISCONNECT, bytes([_TAKEN_OVER]))
        if not has_session:
            self.last_id = 0
            self._unacked = []
            self._sent = set()
            self._subscriptions = {}

        self.connection = stream
        stream.send_packet(_CONNACK, bytes([has_session, 0, 0]))
        for message in self._unacked:
            self._deliver(stream, message)

    def handle_packet(self, stream: "_Stream", kind: int, body: bytes) -> None:
        """Handle a packet from the client. `kind` is the packet's first byte."""
        stream.sent_ms = self.clock()
        if kind == _CONNECT:
            stream.keep_alive_s = unpack_from(">H", body, _KEEP_ALIVE_AT)[0]
            stream.session_expiry_s = unpack_from(">I", body, _SESSION_EXPIRY_AT)[0]
            stream.packet_max = unpack_from(">I", body, _PACKET_MAX_AT)[0]
            self.answer_connect(stream)
        elif stream is not self.connection:
            # The broker has refused, closed or replaced this connection.
            return
        elif kind == _PINGREQ:
            stream.send_packet(_PINGRESP, b"")
        elif kind == _PUBACK:
            packet_id = unpack_from(">H", body)[0]
            self._unacked = [message for message in self._unacked if message[0] != packet_id]
            self._sent.discard(packet_id)
        elif kind & _TYPE_MASK == _PUBLISH:
            self._publish(stream, kind, body)
        elif kind == _SUBSCRIBE:
            self._subscribe(stream, body)
        elif kind == _UNSUBSCRIBE:
            # After the packet id and the properties' length come the filters, each with its length.
            reasons = b""
            at = 3
            while at < len(body):
                end = at + 2 + unpack_from(">H", body, at)[0]
                self._subscriptions.pop(str(body[at + 2 : end], "utf-8"), None)
                reasons += b"\0"
                at = end
            stream.send_packet(_UNSUBACK, body[:3] + reasons)

    def _publish(self, stream: "_Stream", flags: int, body: bytes) -> None:
        """Handle a PUBLISH from the client.

        Its `body` holds the topic's length, the topic, a packet id if the QoS is 1, a zero byte (no
        properties) and the payload.
        """
        topic_end = 2 + unpack_from(">H", body)[0]
        topic = str(body[2:topic_end], "utf-8")
        packet_id = body[topic_end : topic_end + 2] if flags & _QOS_1 else b""
        text = str(body[topic_end + len(packet_id) + 1 :], "utf-8")
        if not is_legal_topic(topic):
            self.disconnect(_MALFORMED)
            return

        is_allowed = topic.startswith(self.writable)
        if packet_id:
            stream.send_packet(_PUBACK, packet_id + bytes([0 if is_allowed else _NOT_AUTHORIZED]))
        if not is_allowed:
            return

        self.published.append((topic, text))
        for topic_filter, options in self._subscriptions.items():
            if options & _NO_LOCAL or not _matches(topic_filter, topic):
                continue
            if packet_id:
                self.publish_qos_1(topic, text)
            else:
                self.echoes += 1
                stream.deliver(_QOS_0, _NO_PACKET_ID, topic, text)
        is_retained = flags & _RETAIN
        if is_retained and text:
            self.retained[topic] = text
        elif is_retained:
            # An empty retained message deletes the topic's retained value.
            self.retained.pop(topic, None)

    def _subscribe(self, stream: "_Stream", body: bytes) -> None:
        """Answer a SUBSCRIBE, and resend the retained messages that match its filters.

        The SUBSCRIBE is assumed to have no properties.
        """
        filters = {}
        # Skip the packet id and the properties' length. Then come the filters. Each consists of a
        # two-byte length field, the text, and one byte of options.
        at = 3
        while at < len(body):
            end = at + 2 + unpack_from(">H", body, at)[0]
            topic_filter = str(body[at + 2 : end], "utf-8")
            filters[topic_filter] = body[end]
            at = end + 1

        # A SUBACK repeats the first three bytes, and adds a reason code for each filter.
        stream.send_packet(_SUBACK, body[:3] + bytes([self.subscription_reason] * len(filters)))
        is_accepted = self.subscription_reason == 0
        for topic_filter, options in filters.items():
            if is_accepted:
                # Mosquitto 2.0 keeps the options of an existing subscription.
                self._subscriptions.setdefault(topic_filter, options)
            # All retained messages count as the client's own, to which EMQX applies No Local.
            if is_accepted and not options & (_SKIP_RETAINED | _NO_LOCAL):
                for topic in sorted(self.retained):
                    if _matches(topic_filter, topic):
                        stream.deliver(_QOS_0, _NO_PACKET_ID, topic, self.retained[topic])


class _Stream:
    """A node's TCP connection to `broker`."""

    def __init__(self, broker: "MemoryBroker") -> None:
        self._broker = broker
        self.sent_ms: float = 0
        self.keep_alive_s = 0
        self.session_expiry_s = 0
        self.packet_max = 0  # as the client has announced it
        # While the stream is stalled, the broker reads nothing and the socket's buffer is full.
        self.is_stalled = False
        self._to_node = b""
        self._to_broker = b""
        # The node has written this many bytes since its last ping.
        self._bytes_since_ping = 0

    def send_packet(self, kind: int, body: bytes) -> None:
        size = len(body)
        # The length is encoded seven bits per byte. The top bit says that another byte follows.
        length = [size] if size < 128 else [0x80 | (size & 0x7F), size >> 7]
        self.send_raw(bytes([kind] + length) + body)

    def send_raw(self, data: bytes) -> None:
        self._to_node += data

    def deliver(self, flags: int, number: int, topic: str, text: str) -> None:
        """Send a PUBLISH to the node. `number` is its packet id, or 0 for none."""
        if not topic.startswith(self._broker.readable):
            return
        name = topic.encode()
        packet_id = pack(">H", number) if number else b""
        no_properties = b"\0"
        body = pack(">H", len(name)) + name + packet_id + no_properties + text.encode()
        self.send_packet(_PUBLISH | flags, body)

    def is_open(self) -> bool:
        return True

    def count_unread(self, part: bytes) -> int:
        """Return how often `part` occurs in the bytes that the node has not read yet."""
        return self._to_node.count(part)

    def read(self) -> bytes:
        """Return the next bytes of the stream, regardless of packet boundaries."""
        self._broker.check_keep_alive(self)
        data = self._to_node[:_READ_MAX]
        self._to_node = self._to_node[_READ_MAX:]
        return data

    def write(self, data: "Buffer") -> int:
        """Accept up to `_WRITE_MAX` bytes from the node, and return how many were accepted."""
        if self.is_stalled:
            return 0
        accepted = data[:_WRITE_MAX]
        self._to_broker += accepted
        self._bytes_since_ping += len(accepted)
        self._broker.most_at_once = max(self._broker.most_at_once, self._bytes_since_ping)

        # Pass each complete packet to the broker.
        while True:
            size, body_at = read_length(self._to_broker, 1)
            is_header_complete = body_at != 0
            if not is_header_complete or len(self._to_broker) < body_at + size:
                return len(accepted)
            kind = self._to_broker[0]
            body = self._to_broker[body_at : body_at + size]
            self._to_broker = self._to_broker[body_at + size :]
            if kind == _PINGREQ:
                # The count restarts with the bytes that have arrived after the ping.
                self._bytes_since_ping = len(self._to_broker)
            self._broker.handle_packet(self, kind, body)

    def close(self) -> None:
        if self._broker.connection is self:
            self._broker.drop_connection()
