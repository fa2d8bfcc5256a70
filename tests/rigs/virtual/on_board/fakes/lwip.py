"""Fake `socket` module of the ESP32 (ports/esp32/modsocket.c).

A board with the option `dns_port` reaches only the host's loopback interface. Its addresses are
tuples, and the chip's own resolver gets no answer: as measured on the official image, it then waits
for 7 s, in which no timer runs. Any other board has the host's addresses, resolver and network.
"""

import errno
import io
import select

import _chip
import usocket as _host
import utime
import vfs

_LOOKUP_MS = 7000
_AI_NUMERICHOST = 4
_EAI_NONAME = -200
_EAI_FAIL = -202
_NAME_SERVERS = (("127.0.0.1", 53), ("224.0.0.251", 5353))
# Request codes for a stream's `ioctl` (py/stream.h).
_POLL = 3
_CLOSE = 4
_GET_FILENO = 10
_POLL_INVALID = 0x20
_HOST_FILES = vfs.VfsPosix()
_IS_CONFINED = "dns_port" in _chip.settings


def __getattr__(name: str) -> object:
    return getattr(_host, name)


def _is_numeric(host: str) -> bool:
    return all(part.isdigit() and int(part) < 256 for part in host.split("."))


def getaddrinfo(
    host: str, port: int, family: int = 0, kind: int = 0, protocol: int = 0, flags: int = 0
) -> list:
    """Resolve a numeric address. Looking up a name blocks the whole board, and then fails."""
    if not _IS_CONFINED:
        return _host.getaddrinfo(host, port, family, kind, protocol, flags)
    host = host or "0.0.0.0"
    if _is_numeric(host):
        return [(_host.AF_INET, kind or _host.SOCK_STREAM, protocol, host, (host, port))]
    if flags & _AI_NUMERICHOST:
        raise OSError(_EAI_NONAME)
    _chip.tell({"stall_ms": _LOOKUP_MS})
    utime.sleep_ms(_LOOKUP_MS)
    raise OSError(_EAI_FAIL)


def _host_address(address: tuple) -> bytes:
    """Translate a confined board's `address`, a (host, port) pair, into a loopback address.

    Name servers map to the board's `dns_port`. Other addresses beyond loopback are unreachable.
    """
    if not _IS_CONFINED:
        return address
    host, port = getaddrinfo(*address)[0][-1]
    if (host, port) in _NAME_SERVERS:
        port = _chip.settings["dns_port"]
    elif host not in ("127.0.0.1", "0.0.0.0"):
        raise OSError(errno.EHOSTUNREACH)
    return _host.getaddrinfo("127.0.0.1", port)[0][-1]


class _Closed:
    """Replaces a closed socket of the host, whose descriptor may soon belong to another."""

    def __getattr__(self, name: str) -> object:
        raise OSError(errno.EBADF)


class socket(io.IOBase):
    """A socket of the host that, like an ESP32's, is closed when it is collected."""

    def __init__(self, *arguments: int, _accepted: object = None) -> None:
        self._socket = _accepted or _host.socket(*arguments)
        # The Unix port's files have a finaliser, and its sockets have none. So only this file
        # closes the descriptor.
        self._file = _HOST_FILES.open(self._socket.fileno(), "rb")

    def __getattr__(self, name: str) -> object:
        return getattr(self._socket, name)

    def ioctl(self, request: int, argument: int) -> int:
        """Implement the stream ioctls. For _POLL, `argument` is the mask of events to check."""
        if request == _CLOSE:
            self.close()
            return 0
        if self._file is None:
            return _POLL_INVALID if request == _POLL else -errno.EBADF
        if request == _POLL:
            poller = select.poll()
            poller.register(self._socket, argument)
            return sum([events for _, events in poller.poll(0)])
        return self._socket.fileno() if request == _GET_FILENO else -errno.EINVAL

    def close(self) -> None:
        if self._file is not None:
            self._file.close()
            self._file = None
            self._socket = _Closed()

    def accept(self) -> tuple:
        accepted, address = self._socket.accept()
        return socket(_accepted=accepted), address

    def bind(self, address: tuple) -> None:
        self._socket.bind(_host_address(address))

    def connect(self, address: tuple) -> None:
        self._socket.connect(_host_address(address))

    def sendto(self, data: bytes, address: tuple) -> int:
        # Unlike `bind` and `connect`, the chip's `sendto` looks up no name.
        if _IS_CONFINED and address[0] and not _is_numeric(address[0]):
            raise ValueError("invalid arguments")
        return self._socket.sendto(data, _host_address(address))
