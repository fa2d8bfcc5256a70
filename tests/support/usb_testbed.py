"""A testbed of virtual boards on USB, and the real commands, in simulated time."""

import contextlib
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from serial.tools.list_ports_common import ListPortInfo

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.connection.link import Link
from raftnow.client.connection.tasks import complete
from raftnow.client.protocol.requests import DONE
from raftnow.firmware.store.kvstore import set_command
from raftnow.tools.build import modules
from raftnow.tools.flasher.hardware.usb import SerialUsb
from tests.rigs.network.ports import free_udp_port
from tests.rigs.virtual.boards import VirtualBoards
from tests.support.cli import output_of
from tests.support.harness.foreign_device import STICK
from tests.support.harness.waiting import WAIT_S
from tests.tools.flasher.fake_host import parallel_map


class UsbTestbed:
    """Boards with the firmware but no config. Board n is called str(n), and becomes node n.

    Attributes:
        sockets: {board: the USB socket of its cable}, for the boards that are plugged in.
    """

    def __init__(self, boards: VirtualBoards, file: Path) -> None:
        self.boards = boards
        self.file = file
        self.sockets: dict[int, str] = {}

    def add(self, **options) -> int:
        """Plug in a new board with the `options` of VirtualBoards.add, and return its number."""
        board = len(self.boards.names) + 1
        self.boards.add(str(board), modules=modules(), **options)
        self.plug(board)
        return board

    def port(self, board: int) -> str:
        return str(self.boards.directory / str(board) / "port")

    def comports(self) -> list[ListPortInfo]:
        """List the ports as pyserial does. The boards have CP2102s with one serial number."""
        ports = [STICK]
        for board, socket in self.sockets.items():
            port = ListPortInfo(self.port(board))
            port.vid = 0x10C4
            port.pid = 0xEA60
            port.serial_number = "0001"
            port.location = socket
            ports.append(port)
        return ports

    def plug(self, board: int, socket: str = "") -> None:
        """Plug a board into `socket`, and start it. By default, each board has its own socket."""
        self.sockets[board] = socket or f"1-{board}"
        self.boards.start(str(board))

    def unplug(self, *boards: int, keeps_power: bool = False) -> None:
        for board in boards:
            del self.sockets[board]
            self.boards.unplug(str(board))
            if not keeps_power:
                self.boards.kill(str(board))

    def run(self, *words: object, code: int = 0) -> str:
        """Run `raftnow WORDS`, which must exit with `code`, and return its output."""
        return output_of(*words, "--cluster", self.file, code=code)

    @property
    def cluster(self) -> ClusterConfig:
        return ClusterConfig.load(self.file)

    def edit(self, **settings: object) -> None:
        """Change these settings in the cluster file."""
        replace(self.cluster, **settings).save(self.file)

    def link(self) -> Link:
        return Link.to(self.cluster)

    def boots(self) -> list[int]:
        return [self.boards.boots(name) for name in self.boards.names]

    def console(self, board: int) -> str:
        return self.boards.log(str(board)).read_text(errors="replace")


@contextlib.contextmanager
def usb_testbed(count: int, folder: Path, **settings: object) -> Iterator[UsbTestbed]:
    """Provide a UsbTestbed with `count` boards. Its cluster file has `settings`, but no boards."""
    with VirtualBoards(folder / "boards") as boards, pytest.MonkeyPatch.context() as patch:
        testbed = UsbTestbed(boards, folder / "cluster.toml")
        ClusterConfig.create(
            "test", [], collector_address="", collector_port=free_udp_port(), **settings
        ).save(testbed.file)

        patch.setattr("serial.tools.list_ports.comports", testbed.comports)
        patch.setattr(SerialUsb, "map", staticmethod(parallel_map))

        for _ in range(count):
            testbed.add()
        yield testbed


def timed_write(link: Link, value: int) -> float:
    """Commit a write, and return how many seconds that took."""
    began_s = time.monotonic()
    command = complete(link.propose(None, set_command("key", value), WAIT_S))
    assert command.state == DONE, command.text
    return time.monotonic() - began_s


def linked_node(link: Link) -> int:
    """Return the id of the node to which `link` is connected over USB, or 0 if there is none."""
    description = link.transport.via()
    if "on USB" not in description:
        return 0
    _, node_id, *_ = description.split()  # "node 2 on USB (...)", if the node has no name
    return int(node_id)


def idle(link: Link, seconds: float) -> None:
    """Poll `link` for `seconds` as a viewer does, without an error if nothing answers."""
    end_s = time.monotonic() + seconds
    while time.monotonic() < end_s:
        link.poll()
        time.sleep(0.025)
