"""As much of MQTT 5 as a board needs.

Messages are sent in portions, each followed by a ping. The next portion waits for the ping's
answer: more data on its way would take memory that Wi-Fi needs.
"""

import select
import socket
from errno import EAGAIN, EINPROGRESS
from struct import pack

from raftnow.raft.message import const

_READ = const(512)
_PORTION = const(1400)  # bytes
_PACKET_MAX = const(1024)  # bytes; a broker that sends a longer packet is disconnected
_LENGTH_SIZE_MAX = const(4)  # bytes of a variable-length integer (MQTT 5, 1.5.5)
RECEIVE_MAXIMUM = const(8)  # the broker sends at most this many messages before we acknowledge one
_IDLE_MS = const(1000)  # from one ping to the next, whatever is received meanwhile
_KEEP_ALIVE_MS = const(2500)  # the same while a ping is unanswered
_GONE_MS = const(5000)  # a ping is unanswered and no packet comes for this time: the broker is gone
_BACKLOG_MS = const(60_000)  # how long the answer to a ping may wait behind other packets
# After 1.5 times this time without a packet, the broker ends the connection.
_KEEP_ALIVE_S = const(5)

_CONNECT, _CONNACK, _PUBLISH, _PUBACK = const(0x10), const(0x20), const(0x30), const(0x40)
_SUBSCRIBE, _PINGREQ, _PINGRESP, _DISCONNECT = const(0x82), const(0xC0), const(0xD0), const(0xE0)

# Options of a subscription, both without our own messages.
STATE_OPTIONS = const(0x04)  # at most once, and first what the broker has kept
COMMAND_OPTIONS = const(0x25)  # at least once, and only new messages


class BrokerRejected(Exception):
    """The broker has ended the connection. The argument is its reason code."""


class Stream:
    """A TCP connection to `host`, an IP address, that never waits. All methods raise OSError when
    it is broken."""

    def __init__(self, host, port):
        self._socket = socket.socket()
        self._socket.setblocking(False)
        try:
            self._socket.connect(socket.getaddrinfo(host, port)[0][-1])
        except OSError as error:
            if error.errno != EINPROGRESS:
                self._socket.close()
                raise
        self._poller = select.poll()
        self._poller.register(self._socket, select.POLLIN | select.POLLOUT)

    def _can(self, what):
        return any([events & what for _, events in self._poller.poll(0)])

    def is_open(self):
        """True as soon as the other end has answered."""
        return self._can(select.POLLOUT)

    def read(self):
        """The bytes that have come, at most _READ."""
        if not self._can(select.POLLIN):
            return b""
        data = self._socket.recv(_READ)
        if not data:
            raise OSError("closed by the other end")
        return data

    def write(self, data):
        """Send `data`, or its beginning; return how many bytes."""
        try:
            return self._socket.send(data)
        except OSError as error:
            if error.errno != EAGAIN:
                raise
            return 0

    def close(self):
        self._socket.close()


class MqttClient:
    """`stream`: a Stream; `name`: the client id. If another client connects with the same one, the
    broker ends this connection, and gives the other one the messages that are not acknowledged.
    `user`: (name, password), empty strings if there is none. `will`: (topic, text) that the broker
    sends if no client of that name is connected for `gone_s`."""

    def __init__(self, stream, name, user, will, gone_s, now_ms):
        self._stream = stream
        self._in = b""
        self._out = []  # packets to send; joined, they would need a large free block of memory
        self._out_size = 0  # bytes of all these
        self._is_connected = False  # the broker has accepted the connection
        self._unanswered = 1  # pings; at first, the CONNECT
        self._waits_since_ms = now_ms  # when `_unanswered` was last 0
        self._pinged_ms = now_ms
        self._received_ms = now_ms
        self._needs_ping = False  # a packet was queued after the last ping
        # The will is retained, and is sent late: another node may connect before.
        flags = 0x24 | (0xC0 if user[0] else 0)
        body = _text("MQTT") + pack(">BBH", 5, flags, _KEEP_ALIVE_S)
        body += pack(">BBIBIBH", 13, 0x11, gone_s, 0x27, _PACKET_MAX, 0x21, RECEIVE_MAXIMUM)
        body += _text(name) + pack(">BBI", 5, 0x18, gone_s) + _text(will[0]) + _text(will[1])
        if user[0]:
            body += _text(user[0]) + _text(user[1])
        self._enqueue(_CONNECT, body)

    def _enqueue(self, kind, body):
        size = len(body)
        head = bytearray([kind])
        while size > 127:
            head.append(size & 127 | 128)
            size >>= 7
        head.append(size)
        self._out.append(bytes(head) + body)
        self._out_size += len(self._out[-1])
        self._needs_ping = kind != _PINGREQ and kind != _CONNECT

    def publish(self, topic, text, is_kept=True):
        """Send `text` to `topic`. `is_kept`: the broker keeps it for later subscribers."""
        self._enqueue(_PUBLISH | is_kept, _text(topic) + b"\0" + text.encode())

    def subscribe(self, options):
        """`options`: {filter: STATE_OPTIONS or COMMAND_OPTIONS}."""
        body = b"\0\1\0"
        for topic in options:
            body += _text(topic) + bytes([options[topic]])
        self._enqueue(_SUBSCRIBE, body)

    def acknowledge(self, number):
        """The message with this number is done: the broker can forget it."""
        self._enqueue(_PUBACK, pack(">H", number))

    def has_space(self):
        """True if the broker has got the last portion, and the next one is not full."""
        return self._is_connected and not self._unanswered and self._out_size < _PORTION

    def is_flushed(self) -> bool:
        """True if the broker has processed every packet so far."""
        return not self._unanswered and not self._needs_ping

    def poll(self, now_ms, hears=True):
        """Send packets that wait, and return the next message, (topic, data, number), or None. A
        number other than 0 has to be acknowledged. `hears`: False to take no message now. Raises
        BrokerRejected, OSError."""
        if self._is_connected:
            self._ping_if_due(now_ms)
        while self._out:
            size = self._stream.write(self._out[0])
            self._out_size -= size
            if size < len(self._out[0]):
                self._out[0] = self._out[0][size:]
                break
            self._out.pop(0)
        message = None
        # Messages cause answers, so take none from a broker that does not read them.
        if hears and self._out_size < _PORTION:
            try:
                message = self._receive(now_ms)
            except (IndexError, ValueError):
                raise OSError("malformed packet")
        if self._unanswered:
            waited_ms = now_ms - self._waits_since_ms
            if min(waited_ms, now_ms - self._received_ms) >= _GONE_MS or waited_ms >= _BACKLOG_MS:
                raise OSError("no answer")
        return message

    def _ping_if_due(self, now_ms: int) -> None:
        """The broker's keep-alive timer counts only packets that we send (MQTT 5, 3.1.2.10)."""
        idle_ms = now_ms - self._pinged_ms
        if self._unanswered:
            if idle_ms < _KEEP_ALIVE_MS:
                return
        elif self._needs_ping or idle_ms >= _IDLE_MS:
            self._waits_since_ms = now_ms
        else:
            return
        self._enqueue(_PINGREQ, b"")
        self._unanswered += 1
        self._pinged_ms = now_ms

    def _receive(self, now_ms: int) -> tuple | None:
        """Handle at most one packet; return it if it is a message."""
        packet = self._next()
        if packet is None:  # read more only then: outside the heap, it takes no memory of ours
            self._in += self._stream.read()
            packet = self._next()
        if packet is None:
            return None
        self._received_ms = now_ms
        kind, body = packet
        if kind == _CONNACK or kind == _DISCONNECT:
            reason = body[kind == _CONNACK] if body else 0
            if reason or kind == _DISCONNECT:
                raise BrokerRejected(reason)
            self._is_connected = True
            self._unanswered = 0
        elif kind == _PINGRESP and self._unanswered:
            self._unanswered -= 1
        elif kind & 0xF0 == _PUBLISH:
            return _message(kind, body)
        return None

    def _next(self):
        """(kind, body) of the next packet; None if it has not come completely. Raises ValueError
        if it is too long, so that `_in` never exceeds _PACKET_MAX + _READ bytes."""
        size, begin = _length(self._in, 1)
        if size > _PACKET_MAX - begin:
            raise ValueError("packet too long")
        end = begin + size
        if not begin or len(self._in) < end:
            return None
        kind, body = self._in[0], self._in[begin:end]
        self._in = self._in[end:]
        return kind, body

    def close(self):
        """Close without a DISCONNECT, so that the broker keeps the session for another node."""
        self._stream.close()


def _text(text):
    data = text.encode()
    return pack(">H", len(data)) + data


def _length(data, at):
    """(length that is encoded at `at`, where it ends); (0, 0) if it has not come completely.
    Raises ValueError if it is malformed."""
    length = shift = 0
    while at < len(data):
        if shift == 7 * _LENGTH_SIZE_MAX:
            raise ValueError("length too long")
        length |= (data[at] & 127) << shift
        shift += 7
        at += 1
        if data[at - 1] < 128:
            return length, at
    return 0, 0


def _message(kind, body):
    """(topic, data, number) of a PUBLISH packet. Raises IndexError or ValueError if it is
    malformed."""
    at = 2 + (body[0] << 8 | body[1])
    topic = str(body[2:at], "utf-8")
    number = 0
    if kind & 6:
        number = body[at] << 8 | body[at + 1]
        at += 2
    properties, at = _length(body, at)
    return topic, body[at + properties :], number
