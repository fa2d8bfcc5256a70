"""MQTT gateway support for simulated nodes: a real broker behind their router."""

import contextlib
import re
import select
import socket

from raftnow.client.config.board_config import GatewayTable
from raftnow.client.running_demo import DemoError
from raftnow.raft.interfaces import Buffer
from raftnow.tools.sim.medium.memory_router import MemoryNetwork, MemoryRouter
from raftnow.tools.sim.world import World

_PORT = 1883
_PORTS = range(1, 65536)
_READ = 512  # A read takes at most this many bytes, as on a board.


def gateway_settings(broker: str, port: int) -> GatewayTable:
    """Return the cluster file's [gateway] table for a broker, with dummy Wi-Fi credentials."""
    return {
        "wifi": "home",
        "wifi_password": "at the door",
        "broker": broker,
        "port": port,
    }


def gateway_settings_at(broker: str) -> GatewayTable:
    """Return the [gateway] table for a broker given as [user:password@]address[:port].

    Raises:
        DemoError: The address is malformed or cannot be resolved.
    """
    # Unlike in a URL, the password may have any character. No error quotes what might be one.
    credentials, _, location = broker.rpartition("@")
    host, _, port = location.partition(":")
    is_port_valid = not port or (port.isdecimal() and int(port) in _PORTS)
    if not host or not is_port_valid or re.match(r"(?i)(mqtts?|tcp|ssl|wss?|https?)://", broker):
        raise DemoError("cannot find the broker: write [user:password@]address[:port]")
    try:
        address = socket.gethostbyname(host)
    except (OSError, UnicodeError) as error:
        raise DemoError(f"cannot find the broker {host} ({error}): check its address") from None

    table = gateway_settings(address, int(port or _PORT))
    table["ntp_server"] = ""  # Simulated nodes have no Internet.
    table["entities"] = {"*": {}}
    if credentials:
        table["user"], _, table["password"] = credentials.partition(":")
    return table


class HostStream:
    """Replaces firmware.board.stream.Stream, which needs `select.poll` and so fails on Windows."""

    def __init__(self, host: str, port: int) -> None:
        self._socket = socket.socket()
        self._socket.setblocking(False)
        # If connecting fails, the first read or write raises the error.
        self._socket.connect_ex((host, port))

    def is_open(self) -> bool:
        """Return True once the connection attempt has ended, even if it has failed.

        After a failure, the next read or write raises the error.
        """
        # On Windows, a socket that failed to connect shows up in the third list of `select`.
        return any(select.select([], [self._socket], [self._socket], 0))

    def read(self) -> bytes:
        try:
            data = self._socket.recv(_READ)
        except BlockingIOError:
            return b""  # Nothing has arrived yet.
        if not data:
            raise OSError("closed by the peer")
        return data

    def write(self, data: Buffer) -> int:
        with contextlib.suppress(BlockingIOError):
            return self._socket.send(data)
        return 0  # The socket cannot take any bytes now.

    def close(self) -> None:
        self._socket.close()


class HostNetwork(MemoryNetwork):
    """A router to the host's network, without the Internet."""

    def __init__(self, world: World) -> None:
        super().__init__(world.network.clock, world.network.channel)
        self._nodes = world.nodes
        # {router: its latest stream}. A node gets a new MemoryRouter at each boot.
        self._streams: dict[MemoryRouter, HostStream] = {}

    def connect(self, router: MemoryRouter, host: str, port: int, is_udp: bool) -> HostStream:
        if is_udp:
            raise OSError("simulated nodes have no Internet")

        # A power cut does not close a node's stream, so close the streams of earlier boots now.
        current = {node.radio.router for node in self._nodes.values()}
        for earlier in self._streams.keys() - current:
            self._streams.pop(earlier).close()
        self._streams[router] = HostStream(host, port)
        return self._streams[router]

    def close(self) -> None:
        for stream in self._streams.values():
            stream.close()
