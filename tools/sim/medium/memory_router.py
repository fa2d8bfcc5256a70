"""An in-memory Wi-Fi router, and each node's connection to it. This runs on MicroPython too."""

import errno

from raftnow.firmware.board.wifi import Router
from raftnow.tools.sim.medium.wifi_driver import AccessPoint, WifiDriver

TYPE_CHECKING = False  # MicroPython has no module `typing`
if TYPE_CHECKING:
    from collections.abc import Callable

    from raftnow.firmware.interfaces import Stream
    from raftnow.raft.interfaces import Buffer


class MemoryNetwork(AccessPoint):
    """A router that accepts any name and password. No server behind it answers.

    Attributes:
        clock: Returns the time in ms.
        has_router: False while the router is off.
        has_internet: False while an app gets no answer from DNS, or from a public address.
        silent_servers: The names and addresses from which an app gets no response at all.
        wanted_servers: The names and addresses that an app has tried to reach.
        repeaters: Further access points of the network, which are off while the router is.
        neighbours: Access points with the same name that stay on while the router is off.
    """

    def __init__(self, clock: Callable[[], float], channel: int = 1) -> None:
        super().__init__(channel)
        self.clock = clock
        self.has_router = True
        self.has_internet = True
        self.silent_servers: set[str] = set()
        self.wanted_servers: set[str] = set()
        self.repeaters: list[AccessPoint] = []
        self.neighbours: list[AccessPoint] = []

    def set_router(self, channel: int) -> None:
        """Run the router on `channel`. Channel 0 switches it off."""
        self.has_router = channel > 0
        if channel:
            self.channel = channel

    def in_range_of(self, node_id: int) -> list[AccessPoint]:
        """Return the access points that are on, and reach that node."""
        # This object is the router's own access point.
        own_points = [self] + self.repeaters if self.has_router else []
        return [
            point for point in own_points + self.neighbours if node_id not in point.out_of_range
        ]

    def connect(self, router: "MemoryRouter", host: str, port: int, is_udp: bool) -> Stream:
        """Raise OSError, because this network has no servers. A subclass may open a stream."""
        raise OSError(errno.EHOSTUNREACH)


class MemoryRouter(Router):
    """The firmware's own Router on the model of the driver, with streams into `network`."""

    wlan: WifiDriver

    def __init__(self, network: MemoryNetwork, wlan: WifiDriver) -> None:
        super().__init__(wlan)
        self.network = network

    def make_room(self) -> None:
        """Do nothing, because a simulated node has no heap that could fragment."""
        pass

    def dns_server(self) -> str:
        return "10.0.0.1"

    def connect(self, host: str, port: int, is_udp: bool = False) -> Stream:
        return _WirelessStream(self.network.connect(self, host, port, is_udp), self.wlan)


class _WirelessStream:
    """A stream that carries no data while the router is unreachable."""

    def __init__(self, stream: Stream, wlan: WifiDriver) -> None:
        self._stream = stream
        self._wlan = wlan

    def is_open(self) -> bool:
        return self._wlan.has_link() and self._stream.is_open()

    def read(self) -> bytes:
        return self._stream.read() if self._wlan.has_link() else b""

    def write(self, data: Buffer) -> int:
        """Write `data`. Without a link, the data is lost but still reported as written."""
        return self._stream.write(data) if self._wlan.has_link() else len(data)

    def close(self) -> None:
        self._stream.close()
