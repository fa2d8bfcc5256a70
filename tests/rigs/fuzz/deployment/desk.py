"""The operator's desk: the USB sockets, and the ways by which a link may reach a cluster.

The real Route chooses between a collector and a node's cable, so a command may have no link.
"""

import socket
from collections.abc import Callable, Collection, Iterable
from functools import partial
from typing import Any, cast

from serial.tools.list_ports_common import ListPortInfo

from raftnow.client.config.cluster_config import COLLECTOR, ClusterConfig
from raftnow.client.connection.route import Address, Route
from raftnow.client.connection.transport import Transport
from raftnow.client.errors import BoardError
from raftnow.client.usb import cable, ports, radio, server
from raftnow.client.usb.port_record import Port
from raftnow.tools.flasher.hardware.usb import SerialUsb
from tests.rigs.fuzz.deployment.deployment import Board
from tests.rigs.fuzz.deployment.provisioning import (
    BoardPool,
    ProvisioningHost,
    cluster_in,
    cluster_of,
    config_of,
)
from tests.rigs.fuzz.deployment.usb import SimulatedUsb

_CP2102 = 0x10C4, 0xEA60  # It has no unique serial number, so only its socket identifies it.
_USB_LINK = "the USB link", 0


class Sockets(SimulatedUsb):
    """The boards of `pool`, each with a USB socket of its own.

    Attributes:
        plugged: The boards that are in their sockets. The others have power from elsewhere.
        numbers: The number of each board's socket.
    """

    def __init__(self, pool: BoardPool) -> None:
        super().__init__(pool)
        self.plugged = list(pool.boards)
        self.numbers = {board: number for number, board in enumerate(pool.boards, 1)}

    def system_ports(self) -> list[ListPortInfo]:
        adapters = []
        for board in self.plugged:
            adapter = ListPortInfo(board.mac, skip_link_detection=True)
            adapter.vid, adapter.pid = _CP2102
            adapter.location = str(self.numbers[board])
            adapters.append(adapter)
        return sorted(adapters)

    def plug(self, board: Board, identity: str = "") -> None:
        """Plug `board` in: where it was last, or into the socket with this port `identity`."""
        if board not in self.plugged:
            self.plugged.append(board)
        if identity:
            self.move(board, int(identity.split()[-1]))

    def move(self, board: Board, number: int) -> None:
        """Give `board` the socket `number`. A board that has it gets the one that becomes free."""
        for other in self.numbers:
            if self.numbers[other] == number:
                self.numbers[other] = self.numbers[board]
        self.numbers[board] = number

    def node_at(self, port: str, cluster: ClusterConfig) -> int:
        """Return the id of the node of `cluster` that answers at `port`, or 0."""
        node = self.board_at(Port(port)).node
        answers = node and node.alive and node.config.secret == cluster.secret
        return config_of(node.board)["id"] if node and answers else 0

    def identify(self, port: Port, cluster: ClusterConfig) -> int:
        if node := self.node_at(port.name, cluster):
            return node
        raise BoardError(cable.no_answer_text(port.name))

    def link_ports(self, cluster: ClusterConfig) -> Collection[str]:
        return SerialUsb().link_ports(cluster)

    def find_nodes(self, ports: Iterable[Port], cluster: ClusterConfig) -> dict[Port, int]:
        return {port: node for port in ports if (node := self.node_at(port.name, cluster))}


class _UsbServer:
    """Stands in for usb.server.UsbServer, and for its report."""

    address = _USB_LINK
    crashes = ()
    resets = ()
    sightings = ()
    garbled_port = ""
    has_leader = False  # This link is never too slow, so nothing asks.

    def __init__(self, sockets: Sockets, cluster: ClusterConfig) -> None:
        self.report = self
        self.cluster = cluster
        self._sockets = sockets
        self._ports = ports.locate(sockets.link_ports(cluster))

    @property
    def serial_port(self) -> str:
        return next((port for port in self._ports if self._sockets.node_at(port, self.cluster)), "")

    @property
    def node(self) -> int:
        port = self.serial_port
        return self._sockets.node_at(port, self.cluster) if port else 0

    @property
    def problem(self) -> str:
        silent = {port: cable.no_answer_text(port) for port in self._ports}
        unrecorded = [port.name for port in ports.find() if port.name not in silent]
        return radio.problem_text(silent, unrecorded, self.cluster)

    def close(self) -> None:
        pass


class _RoutedSocket:
    """The host's `end` of a pipe. It carries datagrams only while their address `is_reachable`."""

    def __init__(self, end: socket.socket, is_reachable: Callable[[Address], bool]) -> None:
        self.close = end.close
        self._end = end
        self._is_reachable = is_reachable
        self._peer = _USB_LINK

    def sendto(self, datagram: bytes, address: Address) -> None:
        if self._is_reachable(address):
            self._peer = address
            self._end.send(datagram)

    def recvfrom(self, size: int) -> tuple[bytes, Address]:
        while True:  # An empty pipe raises BlockingIOError.
            datagram, _ = self._end.recvfrom(size)
            if self._is_reachable(self._peer):
                return datagram, self._peer


class Desk(ProvisioningHost):
    """A host that reaches a cluster only through its collector, or a node at a recorded socket.

    Attributes:
        is_in_network: Whether the host has joined the collectors' network.
    """

    usb: Sockets
    is_in_network = True

    def _new_usb(self) -> SimulatedUsb:
        return Sockets(self._pool)

    def has_collector(self, cluster: ClusterConfig) -> bool:
        """Return True if a board runs as a collector of `cluster`."""
        return any(
            config_of(board).get("role") == COLLECTOR and cluster_of(board) == cluster_in(cluster)
            for board in self._pool.boards
            if self.usb.application_on(board)
        )

    def _open_socket(self, transport: Transport) -> socket.socket:
        cluster = transport.config
        assert cluster is not None
        route = transport.route = Route(["the collector"], cluster.collector_port, cluster)
        reaches_collector = self.is_in_network and self.has_collector(cluster)

        def is_reachable(address: Address) -> bool:
            return bool(route.usb and route.usb.node) if address == _USB_LINK else reaches_collector

        return cast(socket.socket, _RoutedSocket(self._connect(cluster), is_reachable))

    def _replacements(self) -> list[tuple[object, dict[str, Any]]]:
        return [
            *super()._replacements(),
            (ports, {"_system_ports": self.usb.system_ports}),
            (cable, {"identify": self.usb.identify}),
            (server, {"UsbServer": partial(_UsbServer, self.usb)}),
            (Transport, {"_open_socket": lambda transport: self._open_socket(transport)}),
        ]
