"""The hardware of power_on.py: that of tests/rigs/chip, plus ESP-IDF's memory, sockets and I2C."""

import sys

import on_chip  # tests/rigs/chip/on_board/on_chip.py
import uctypes
from stub_hardware import Fake, StubPoller, nothing, put_files, put_modules

# The host (board.py) shares this struct. It sets the bytes that ESP-IDF has left, in all and in
# its largest block, and it reads `has_radio`.
memory = uctypes.struct(
    on_chip.SHARED_AT + 16,
    {"free": uctypes.UINT32, "has_radio": 4 | uctypes.UINT32, "largest": 16 | uctypes.UINT32},
)


class ESPNow(on_chip.ESPNow):
    """A radio that tells board.py when it has started."""

    def active(self, on: bool) -> None:
        memory.has_radio = 1
        super().active(on)


class WLAN:
    """A station that finds its router at once, on channel 1.

    The more faithful tools.sim.medium.wifi_driver would take some of the heap that is measured.
    """

    PM_NONE = 0
    is_connected = False
    active = status = nothing

    def __init__(self, interface: int) -> None:
        pass

    def config(self, name: str | None = None, **values: object) -> int | bytes:
        return 1 if name == "channel" else on_chip.mac

    def connect(self, ssid: str | None = None, password: str | None = None) -> None:
        WLAN.is_connected = True

    def disconnect(self) -> None:
        WLAN.is_connected = False

    def isconnected(self) -> bool:
        return WLAN.is_connected

    def ifconfig(self) -> tuple:
        return "10.0.0.2", "255.0.0.0", "10.0.0.1", "10.0.0.1"


class StubSocket:
    """The socket to a broker that accepts the connection, answers pings, and echoes commands."""

    setblocking = connect = close = nothing

    def __init__(self) -> None:
        # The broker's first packet is a CONNACK.
        self.unread = b"\x20\3\0\0\0"

    def send(self, data: bytes) -> int:
        # The broker answers a PINGREQ with a PINGRESP.
        if data[-2:] == b"\xc0\0":
            self.unread += b"\xd0\0"
        elif data[0] == 0x32 and b"/set" in data:  # a PUBLISH with QoS 1
            self.unread += data
        return len(data)

    def recv(self, size: int) -> bytes:
        data = self.unread
        self.unread = b""
        return data


class StubUdpSocket(StubSocket):
    """The socket to a DNS server or a time server, for which it is always 2026-01-01."""

    def __init__(self) -> None:
        self.unread = b""

    def send(self, data: bytes) -> int:
        """Act as the time server or the DNS server, and prepare the reply to the request `data`."""
        # A request of 48 bytes is for the time server, and any other is a DNS query.
        if len(data) == 48:
            # An SNTP reply has a header, the request's timestamp, and the server's two timestamps.
            self.unread = b"\x24\2" + bytes(22) + data[40:] + b"\xed\x00\x37\x80\0\0\0\0" * 2
        else:
            # A DNS reply repeats the query's id and question, and adds the address 10.0.0.1.
            answer = b"\xc0\x0c\0\1\0\1\0\0\0\x3c\0\4\x0a\0\0\1"
            self.unread = data[:2] + b"\x81\x80\0\1\0\1" + data[8:] + answer
        return len(data)


def _socket(family: int = 2, kind: int = 1) -> StubSocket:
    """Return a TCP socket if `kind` is SOCK_STREAM (1), and otherwise a UDP socket."""
    return StubSocket() if kind == 1 else StubUdpSocket()


class Poller(StubPoller):
    """A poller that waits for the radio with `ipoll`, and asks the broker's socket with `poll`."""

    def ipoll(self, ms: int) -> None:
        on_chip.ipoll(ms)

    def poll(self, ms: int) -> list:
        # The socket is always writable (4), and it is readable (1) while it has unread data.
        return [(self._stream, 4 | bool(self._stream.unread))]


class I2C:
    """A bus with a BME280 and an SSD1306. All their registers are 0."""

    __init__ = writeto = writevto = writeto_mem = readfrom_mem_into = nothing

    def scan(self) -> list:
        return [0x3C, 0x76]

    def readfrom_mem(self, address: int, register: int, size: int) -> bytes:
        return bytes(size)


def install() -> on_chip.Partition:
    """Install the fake modules and a file system with the config. Return the files' partition."""
    disk = on_chip.Partition(1)
    put_files(disk, {"raftnow-config.json": on_chip.config})
    put_modules(on_chip.mac, on_chip.Partition(0), ESPNow, None)
    modules = sys.modules
    modules["esp32"].idf_heap_info = lambda kind: [(0, memory.free, memory.largest, 0)]
    modules["machine"].I2C = I2C
    modules["network"].WLAN = WLAN
    modules["select"] = Fake(poll=Poller, POLLIN=1, POLLOUT=4)
    modules["socket"] = Fake(socket=_socket, getaddrinfo=lambda *address: [[address]])
    modules["socket"].AF_INET = 2
    modules["socket"].SOCK_STREAM = 1
    modules["socket"].SOCK_DGRAM = 2
    return disk
