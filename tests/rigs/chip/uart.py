"""The console of an emulated chip: a UART at 115200 baud, without flow control.

It behaves as ports/esp32/uart.c of MicroPython 1.27. Input goes into the image's own ring buffer,
and is lost if that is full. A write that does not fit into the FIFO would block the node.
"""

import struct
from collections import deque
from collections.abc import Callable

from raftnow.client.usb.ports import BAUD
from tests.rigs.chip import functions
from tests.rigs.chip.interpreter import OfficialInterpreter

FIFO_BYTES = 128
# A byte takes ten bits on the line, with its start bit and stop bit.
_BYTE_US = 10 * 1_000_000 / BAUD
# The layout of MicroPython's ringbuf_t: address, size, read index and write index.
_RING = struct.Struct("<IHHH")


class _Wire:
    """One direction of the line."""

    def __init__(self) -> None:
        # Each item is a pair of an arrival time and the byte that arrives then.
        self._bytes: deque[tuple[float, int]] = deque()
        # When the last queued byte arrives and the line becomes idle.
        self.idle_us = 0.0

    def send(self, data: bytes, now_us: float) -> None:
        for byte in data:
            # A byte starts now, or when the previous byte has left the wire.
            start_us = max(self.idle_us, now_us)
            self.idle_us = start_us + _BYTE_US
            self._bytes.append((self.idle_us, byte))

    def take_arrived(self, now_us: float) -> bytes:
        """Remove and return the bytes that have reached the far end by `now_us`."""
        data = bytearray()
        while self._bytes and self._bytes[0][0] <= now_us:
            data.append(self._bytes.popleft()[1])
        return bytes(data)


class Uart:
    """The line between `chip` and a host. `now_us` returns the time on the host.

    Attributes:
        writes: (the data, how many bytes the FIFO would have had to hold) of each write.
        overruns: The number of input bytes that were lost.
    """

    def __init__(self, chip: OfficialInterpreter, now_us: Callable[[], int]) -> None:
        self.writes: list[tuple[bytes, float]] = []
        self.overruns = 0
        self._chip = chip
        self._now_us = now_us
        self._to_host = _Wire()
        self._to_chip = _Wire()
        chip.watch_console(self._on_write)

    def _on_write(self, data: bytes) -> None:
        now_us = self._now_us()
        self._to_host.send(data, now_us)
        backlog_bytes = (self._to_host.idle_us - now_us) / _BYTE_US
        self.writes.append((data, backlog_bytes))

    def exchange(self, data: bytes) -> bytes:
        """Start to send `data` to the chip, and return the bytes that have reached the host."""
        now_us = self._now_us()
        self._to_chip.send(data, now_us)
        # Move the bytes that have reached the chip into MicroPython's ring buffer for stdin.
        ring = self._chip.get(functions.STDIN_RING, _RING.size)
        address, size, get_at, put_at = _RING.unpack(ring)
        for byte in self._to_chip.take_arrived(now_us):
            is_ring_full = (put_at + 1) % size == get_at
            if is_ring_full:
                self.overruns += 1
            else:
                self._chip.put(address + put_at, bytes([byte]))
                put_at = (put_at + 1) % size
        self._chip.put(functions.STDIN_RING, _RING.pack(address, size, get_at, put_at))
        return self._to_host.take_arrived(now_us)
