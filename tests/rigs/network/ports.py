"""Free ports on the loopback interface, for a program that binds them later.

Two things keep a port free meanwhile. It is below the range from which systems choose ports by
themselves. And it is reserved against other test processes: a UDP port by binding the TCP port with
the same number, and the other way round.
"""

import socket
from collections import deque

RESERVED_MAX = 16  # A process keeps only its latest reservations, to spare file descriptors.
_TCP_PORTS = range(20_000, 22_000)
_UDP_PORTS = range(22_000, 24_000)

# File descriptors, because a socket object that outlives its test counts as a leak.
_reservations: deque[int] = deque()


def free_tcp_port() -> int:
    return _reserve(_TCP_PORTS, socket.SOCK_STREAM, socket.SOCK_DGRAM)


def free_udp_port() -> int:
    return _reserve(_UDP_PORTS, socket.SOCK_DGRAM, socket.SOCK_STREAM)


def _reserve(ports: range, kind: socket.SocketKind, other_kind: socket.SocketKind) -> int:
    for port in ports:
        with socket.socket(type=other_kind) as reservation, socket.socket(type=kind) as probe:
            try:
                reservation.bind(("127.0.0.1", port))
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
            _reservations.append(reservation.detach())
        if len(_reservations) > RESERVED_MAX:
            socket.close(_reservations.popleft())
        return port
    raise OSError(f"no port in {ports} is free")
