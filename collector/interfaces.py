"""What a collector needs from its hardware. This module is for type checkers, and not on boards."""

from typing import Any, Protocol

Address = tuple[str, int]
"""A client's UDP address: (IP address, port)."""

Welcome = tuple[int, int, int, int, bytes]
"""The fields of a WELCOME: (number, ticks_ms, channel, dropped, nonce)."""

HeardFrame = tuple[int, int, bytes, bytes]
"""A frame that a collector has received: (ticks_ms, RSSI in dBm, sender's MAC, frame)."""


class Station(Protocol):
    """A connection to a router, such as collector.wifi.WifiStation."""

    is_connected: bool

    def visit(self, channel: int, /) -> object:
        """Leave the router's network, and tune to `channel`."""

    def settle(self, channel: int, /) -> object:
        """Rejoin the router's network, which was last seen on `channel`."""


class CollectorRadio(Protocol):
    """A firmware.interfaces.Radio that describes its frames, such as EspNowRadio."""

    frame: bytearray

    def receive(self) -> int: ...
    def send(self, frame: Any, /) -> object: ...

    @property
    def channel(self) -> int: ...

    @property
    def mac(self) -> bytes:
        """The address of the sender of `frame`."""
        ...

    @property
    def rssi(self) -> int:
        """The signal strength of `frame`, in dBm."""
        ...

    @property
    def ticks_ms(self) -> int:
        """The arrival time of `frame`."""
        ...
