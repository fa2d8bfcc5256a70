"""What a collector needs from its radio. This module is for type checkers, and is not on boards."""

from typing import Any, Protocol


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
        """Its signal strength, in dBm."""
        ...

    @property
    def ticks_ms(self) -> int:
        """When it arrived."""
        ...
