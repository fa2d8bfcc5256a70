"""Sends datagrams over a serial line, between the text that the board prints.

    7E | address of a client on the host, 6 bytes | datagram | CRC-32, little-endian | 7E

An empty datagram stands for the one before: so a datagram for several clients is sent only once.
7D, 7E, and bytes with a meaning for a terminal are escaped: 7D, then the byte with bit 5 flipped.
Bytes between two 7E without a valid CRC are text. Board and host both use this module.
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


def wrap(address, datagram):
    """The bytes to send for a `datagram` to or from the client at `address`."""
    data = address + bytes(datagram)
    data += crc32(data).to_bytes(_CRC_SIZE, "little")
    data = data.replace(_ESCAPE, b"\x7d\x5d")
    for byte in _ESCAPED:
        data = data.replace(bytes([byte]), bytes([0x7D, byte ^ 0x20]))
    return END + data + END


def unwrap(chunk):
    """Read the bytes between two END: (datagram, address), None if they are text."""
    for byte in _ESCAPED:
        chunk = chunk.replace(bytes([0x7D, byte ^ 0x20]), bytes([byte]))
    chunk = chunk.replace(b"\x7d\x5d", _ESCAPE)
    data = chunk[:-_CRC_SIZE]
    if len(data) < ADDRESS_SIZE or crc32(data).to_bytes(_CRC_SIZE, "little") != chunk[-_CRC_SIZE:]:
        return None
    return data[ADDRESS_SIZE:], data[:ADDRESS_SIZE]


class SerialSocket:
    """Looks like a UDP socket, but uses the board's console. On the host, `raftnow bridge` passes
    the datagrams on."""

    def __init__(self):
        self.stream = sys.stdin
        self._poll = select.poll()
        self._poll.register(sys.stdin, select.POLLIN)
        self._pending = bytearray()
        self._last = None

    def sendto(self, datagram, address):
        """Waits for a slow line; what is heard meanwhile stays in the radio's buffer."""
        is_last = datagram is self._last
        self._last = datagram
        sys.stdout.buffer.write(wrap(address, b"" if is_last else datagram))

    def recvfrom(self, size):
        """(datagram, address). Raises OSError if none is there."""
        while self._poll.poll(0):
            byte = sys.stdin.buffer.read(1)
            if not byte:
                break
            if byte != END:
                if len(self._pending) < _PENDING_MAX:
                    self._pending += byte
                continue
            chunk, self._pending = bytes(self._pending), bytearray()
            said = unwrap(chunk)
            if said is not None:
                return said
        raise OSError(errno.EAGAIN)
