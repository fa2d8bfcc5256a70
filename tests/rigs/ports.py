"""Free ports on the loopback interface. A port that is free for UDP may be in use for TCP."""

import socket


def free_tcp_port() -> int:
    return _free_port(socket.SOCK_STREAM)


def free_udp_port() -> int:
    return _free_port(socket.SOCK_DGRAM)


def _free_port(kind: socket.SocketKind) -> int:
    with socket.socket(socket.AF_INET, kind) as probe:
        probe.bind(("127.0.0.1", 0))  # With port 0, the system chooses a free port.
        _, port = probe.getsockname()
        return port
