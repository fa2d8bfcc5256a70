"""MQTT gateway support for simulated nodes: infallible Wi-Fi, and a real broker."""

import contextlib
import select
import socket
from urllib.parse import urlsplit

from raftnow.raft.interfaces import Buffer
from raftnow.tools.demo.running_demo import DemoError
from raftnow.tools.sim.node import SimulatedNode
from raftnow.tools.sim.observer import Observer

_PORT = 1883
_READ = 512  # bytes at a time, as on a board


def gateway_settings(broker: str, port: int, **others: object) -> dict:
    """Return the cluster file's [gateway] table for a broker, with dummy Wi-Fi credentials."""
    router = {"wifi": "home", "wifi_password": "at the door"}
    return router | {"broker": broker, "port": port} | others


def gateway_settings_at(broker: str) -> dict:
    """Return the [gateway] table for a broker given as [user:password@]address[:port].

    Raises:
        DemoError: The address is malformed or cannot be resolved.
    """
    try:
        parts = urlsplit("//" + broker)
        if not parts.hostname:
            raise ValueError("no address")
        address = socket.gethostbyname(parts.hostname)
        port = parts.port or _PORT
    except (OSError, ValueError) as error:
        what = "cannot find the broker %s (%s): write user:password@address"
        raise DemoError(what % (broker, error)) from None
    user = {"user": parts.username, "password": parts.password or ""} if parts.username else {}
    return gateway_settings(address, port, ntp_server="", **user)


class HostStream:
    """A stand-in for firmware.board.stream.Stream, which needs `select.poll`. Windows lacks it."""

    def __init__(self, host: str, port: int) -> None:
        self._socket = socket.socket()
        self._socket.setblocking(False)
        self._socket.connect_ex((host, port))  # if this fails, so does the first read or write

    def is_open(self) -> bool:
        # Windows reports a failed connection attempt as an exceptional condition.
        return any(select.select([], [self._socket], [self._socket], 0))

    def read(self) -> bytes:
        try:
            data = self._socket.recv(_READ)
        except BlockingIOError:
            return b""
        if not data:
            raise OSError("closed by the peer")
        return data

    def write(self, data: Buffer) -> int:
        with contextlib.suppress(BlockingIOError):
            return self._socket.send(data)
        return 0

    def close(self) -> None:
        self._socket.close()


class HostNetwork(Observer[SimulatedNode]):
    """Gives each node that may be the gateway a router to the host's network."""

    def __init__(self) -> None:
        self._streams: dict[int, HostStream] = {}  # the latest of each node

    def added(self, node: SimulatedNode) -> None:
        node.new_router = lambda: node.config.gateway and SimulatedRouter(node, self._streams)

    def close(self) -> None:
        for stream in self._streams.values():
            stream.close()


class SimulatedRouter:
    """A stand-in for firmware.board.wifi.Router on a simulated `node`."""

    def __init__(self, node: SimulatedNode, streams: dict[int, HostStream]) -> None:
        self._node, self._streams = node, streams
        self._is_connected = False

    def join(self) -> None:
        self._is_connected = True

    def is_connected(self) -> bool:
        return self._is_connected

    def failure_reason(self) -> int:
        return 0

    def settle(self) -> int:
        return self._node.radio.channel

    def leave(self, channel: int) -> None:
        self._is_connected = False

    def make_room(self) -> None:
        pass

    def dns_server(self) -> str:
        raise OSError("simulated nodes have no Internet")

    def connect(self, host: str, port: int, is_udp: bool = False) -> HostStream:
        if is_udp:
            raise OSError("simulated nodes have no Internet")
        if self._node.id in self._streams:  # a power cut has left it open, as on a board
            self._streams[self._node.id].close()
        self._streams[self._node.id] = stream = HostStream(host, port)
        return stream
