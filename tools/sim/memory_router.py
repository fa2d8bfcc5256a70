"""An in-memory Wi-Fi router, and each node's connection to it. This runs on MicroPython too."""

import errno

TYPE_CHECKING = False  # MicroPython has no module `typing`
if TYPE_CHECKING:
    from collections.abc import Callable

    from raftnow.firmware.interfaces import Stream

_NOT_FOUND = 201
_SCAN_MS = 120  # on each channel
_JOIN_MS = 700


class MemoryNetwork:
    """A router that accepts any name and password. No server behind it answers.

    Attributes:
        clock: Returns the time in ms.
        has_router: False while the router is off.
        channel: The router's channel.
        rejection: The reason for which the router rejects stations; 0 accepts them.
    """

    def __init__(self, clock: "Callable[[], float]", channel: int = 1) -> None:
        self.clock = clock
        self.has_router = True
        self.channel = channel
        self.rejection = 0

    def set_router(self, channel: int) -> None:
        """Switch the router on, on `channel`, or off if that is 0."""
        self.has_router, self.channel = channel > 0, channel or self.channel

    def connect(self, router: "MemoryRouter", host: str, port: int, is_udp: bool) -> "Stream":
        """Open a stream to a server, for the node that has `router`."""
        raise OSError(errno.EHOSTUNREACH)


class MemoryRouter:
    """A fake firmware.board.wifi.Router. While it scans, the node receives no cluster frames.

    Attributes:
        tries: The number of scans.
        ssid: The name that was last scanned for.
        follow: `follow(channel)` tunes the node's radio, after joining and after leaving.
    """

    def __init__(self, network: MemoryNetwork, channel: int = 1) -> None:
        self.network = network
        self.channel = channel
        self.tries = 0
        self.ssid = ""
        self.follow: Callable[[int], object] = lambda channel: None
        self._since_ms: float | None = None  # when the scan began, while it lasts
        self._is_joined = False

    def tune(self, channel: int) -> bool:
        if not self.is_connected() and self._since_ms is None:
            self.channel = channel
        return self.channel == channel

    def listens(self) -> int:
        """Return the channel on which the node currently receives, or 0 for none."""
        network = self.network
        accepts = network.has_router and not network.rejection
        if self._since_ms is not None:
            passed_ms = network.clock() - self._since_ms - network.channel * _SCAN_MS
            self.channel = network.channel if network.has_router and passed_ms >= 0 else 0
            if accepts and passed_ms >= _JOIN_MS:
                self._since_ms, self._is_joined = None, True
        elif not accepts or network.channel != self.channel:
            self._is_joined = False  # with `reconnects=0`, the chip does not scan by itself
        return self.channel

    def join(self, ssid: str, password: str) -> None:
        self.tries += 1
        self.ssid, self._since_ms = ssid, self.network.clock()

    def is_connected(self) -> bool:
        return self.listens() > 0 and self._is_joined

    def failure_reason(self) -> int:
        return self.network.rejection or _NOT_FOUND

    def settle(self) -> int:
        self.follow(self.channel)
        return self.channel

    def leave(self, channel: int) -> None:
        self._since_ms, self._is_joined, self.channel = None, False, channel
        self.follow(channel)

    def make_room(self) -> None:
        pass

    def dns_server(self) -> str:
        return "10.0.0.1"

    def connect(self, host: str, port: int, is_udp: bool = False) -> "Stream":
        return self.network.connect(self, host, port, is_udp)
