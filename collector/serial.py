"""Datagram framing on a serial line that also carries the board's console output.

    7E | address of a client on the host, 6 bytes | datagram | CRC-32, little-endian | 7E

An empty datagram repeats the previous one, so a datagram for several clients is sent only once. 7D,
7E and terminal control bytes are escaped as 7D, followed by the byte with bit 5 flipped. Bytes
between two 7E that have no valid CRC are console text. Both board and host use this module.
"""

import errno
import select
import sys
from binascii import crc32

from raftnow.raft.message import const

END = b"\x7e"
ADDRESS_SIZE = const(6)
_ESCAPE = b"\x7d"
# Ctrl-C would interrupt the board, and a console sends two bytes for a newline.
_ESCAPED = b"\x7e\x03\x04\x0a\x0d"
_PENDING_MAX = const(4096)
_CRC_SIZE = const(4)
_WRITE_BYTES = const(64)  # between two reads: the console buffers only 259 bytes of input
_RECEIVED_MAX = const(8)  # datagrams; as many as the collector handles in one step


def wrap(address: bytes, datagram: bytes) -> bytes:
    """Frame and escape a `datagram` to or from the client at `address`."""
    data = address + bytes(datagram)
    data += crc32(data).to_bytes(_CRC_SIZE, "little")
    data = data.replace(_ESCAPE, b"\x7d\x5d")
    for byte in _ESCAPED:
        data = data.replace(bytes([byte]), bytes([0x7D, byte ^ 0x20]))
    return END + data + END


def unwrap(chunk: bytes) -> tuple[bytes, bytes] | None:
    """Decode the bytes between two ENDs into (datagram, address), or None if they are text."""
    for byte in _ESCAPED:
        chunk = chunk.replace(bytes([0x7D, byte ^ 0x20]), bytes([byte]))
    chunk = chunk.replace(b"\x7d\x5d", _ESCAPE)
    data = chunk[:-_CRC_SIZE]
    if len(data) < ADDRESS_SIZE or crc32(data).to_bytes(_CRC_SIZE, "little") != chunk[-_CRC_SIZE:]:
        return None
    return data[ADDRESS_SIZE:], data[:ADDRESS_SIZE]


class SerialSocket:
    """A UDP-like socket on the board's console. On the host, `raftnow bridge` forwards to UDP.

    Attributes:
        stream: What to poll for input.
        received: The (datagram, address) pairs that have been read from `stream`, oldest first.
    """

    def __init__(self) -> None:
        self.stream = sys.stdin
        self._poll = select.poll()
        self._poll.register(sys.stdin, select.POLLIN)
        self._pending = bytearray()
        self._last = None
        self.received = []

    def sendto(self, datagram: bytes, address: bytes) -> None:
        """Send a datagram, blocking on a slow line while frames queue in the radio's buffer."""
        is_last = datagram is self._last
        self._last = datagram
        data = wrap(address, b"" if is_last else datagram)
        for at in range(0, len(data), _WRITE_BYTES):
            sys.stdout.buffer.write(data[at : at + _WRITE_BYTES])
            self._read()

    def recvfrom(self, size: int) -> tuple[bytes, bytes]:
        """Return the next (datagram, address). Raises OSError (EAGAIN) if none has arrived."""
        self._read()
        if not self.received:
            raise OSError(errno.EAGAIN)
        return self.received.pop(0)

    def _read(self) -> None:
        while len(self.received) < _RECEIVED_MAX and self._poll.poll(0):
            byte = sys.stdin.buffer.read(1)
            if not byte:
                break
            if byte != END:
                if len(self._pending) < _PENDING_MAX:
                    self._pending += byte
                continue
            chunk, self._pending = bytes(self._pending), bytearray()
            received = unwrap(chunk)
            if received is not None:
                self.received.append(received)
