"""Fake `espnow` module of MicroPython v1.27.0.

Frames have up to 250 bytes, and the receive header has 13 bytes including the MAC. With `espnow_v2`
in the board's settings, it models the version after v1.28 (modespnow.c): frames of 1470 bytes, a
14-byte header, and a receive buffer that is flushed when a message is too long for the reader.

It implements only what the firmware uses: no interrupts, encryption or peer listing. Error numbers,
error names and the receive buffer match the measured transcripts, including the buffer corruption
after frames of more than 250 bytes. Five boards with the official image also showed the following:

- A dual-core chip writes a frame into the receive buffer in several steps. A read between them
  raises ValueError, and leaves the buffer corrupt. Here, that can happen to one frame in
  `torn_every` (default 700; 0 means never, as on a single core).
- With `has_eui64`, as on the ESP32-C5 and C6, the rate cannot be set. We assume the same for the
  long range rates, unless that Wi-Fi protocol is enabled.
- A queued frame holds ESP-IDF memory. send() waits up to 2 s for enough to be free.

Deliberate differences:

- Given enough memory, 32 frames can be queued before send() blocks, which is ESP-IDF's default.
  With `is_c5`, there are 12 (CONFIG_ESP_WIFI_DYNAMIC_TX_BUFFER_NUM in boards/sdkconfig.free_ram).
- After `leak_after` broadcasts (0 means never), send() fails permanently, as reported in esp-idf
  #18682. A soft reset clears that here, but not on a chip.
- errno.ETIMEDOUT has the host's value, not the chip's 116: the compiler inlines the host's value
  into board code, and the two must match.
"""

import errno
import io
import select
import struct
import time
from collections import deque

import _chip
import airlink
import network
import utime
from micropython import const

_V2 = bool(_chip.settings.get("espnow_v2"))
MAX_DATA_LEN = 1470 if _V2 else 250
ADDR_LEN = 6
RATE_1M = 0
RATE_2M = 1
RATE_5M = 2
RATE_11M = 3
RATE_24M = 9
RATE_12M = 10
RATE_6M = 11
RATE_54M = 12
RATE_LORA_250K = 41
RATE_LORA_500K = 42

_MAGIC = const(0x99)
# The header's fields are the magic byte, the length, the time in ms and the RSSI.
_LAYOUT = "<BHIb" if _V2 else "<BBIb"
_HEADER = struct.calcsize(_LAYOUT)
_HEADER_AND_MAC = _HEADER + ADDR_LEN
_MAX_V2 = const(1470)
_RESPONSE_TIMEOUT_MS = const(100)
_QUEUE_TIMEOUT_MS = const(2000)
_QUEUE_MAX = 12 if _chip.settings.get("is_c5") else 32
_FRAME_OVERHEAD = const(186)  # bytes of memory overhead per queued frame
_FOR_EVER_MS = const(300_000)  # effectively unlimited
# Measuring the heap is slow, so the result is cached for this long.
_MEMORY_CACHE_MS = const(100)
_LEAK_AFTER = _chip.settings.get("leak_after", 0)
_TORN_EVERY = _chip.settings.get("torn_every", 700)
_WAKE = bytes((airlink.WAKE,))
# Request codes for a stream's `ioctl` (py/stream.h).
_POLL = const(3)
_GET_FILENO = const(10)
# The fields in the second word of a dict (py/obj.h).
_READ_ONLY = const(2)
_LENGTH_SHIFT = const(3)

_ERRORS = {
    "NOT_INIT": -12389,
    "ARG": -12390,
    "NO_MEM": -12391,
    "NOT_FOUND": -12393,
    "EXIST": -12395,
    "IF": -12396,
}
_HAS_ONE_RATE = bool(_chip.settings.get("has_eui64"))


def _error(name: str) -> OSError:
    return OSError(_ERRORS[name], "ESP_ERR_ESPNOW_" + name)


def _check_mac(value: bytes) -> bytes:
    data = memoryview(value)
    if len(data) != ADDR_LEN:
        raise ValueError("invalid buffer length")
    return bytes(data)


class _PeersTable(dict):
    """{MAC: [RSSI, ticks_ms of arrival]} of every station ever received from.

    The dict is read-only until the firmware clears a flag in the dict's second word. `read` and
    `write` provide that word to machine.mem32.
    """

    def __init__(self) -> None:
        self._is_locked = True
        # The real table is a read-only dict. The firmware makes it writable by changing the dict's
        # second word through `machine.mem32`. This object stands in for that word.
        _chip.words[id(self) + 4] = self

    def read(self) -> int:
        """Return the dict's header word, which holds its length and its read-only flag."""
        word = len(self) << _LENGTH_SHIFT
        if self._is_locked:
            word |= _READ_ONLY
        return word

    def write(self, word: int) -> None:
        """Set the dict's header word.

        The word holds the dict's length and its read-only flag. If the length is changed, this
        fake panics, because that would corrupt a real chip's heap.
        """
        if word >> _LENGTH_SHIFT != len(self):
            _chip.panic()
        self._is_locked = bool(word & _READ_ONLY)

    def record_sender(self, mac: bytes, rssi: int, ms: int) -> bytes:
        """Record a sender's RSSI and time. Return the table's key object that equals `mac`."""
        for known in self:
            if known == mac:
                self[known][:] = rssi, ms
                return known
        self.update({mac: [rssi, ms]})
        # Adding a new sender makes the table read-only again.
        self._is_locked = True
        return mac

    def __setitem__(self, key: bytes, value: list) -> None:
        raise TypeError("")

    def clear(self) -> None:
        if self._is_locked:
            raise TypeError("")
        super().clear()


class _ESPNow(io.IOBase):
    """The ESP-NOW driver. `_sent - _answered` frames are waiting in its transmit queue."""

    def __init__(self) -> None:
        self.peers_table = _PeersTable()
        # The received bytes. None while ESP-NOW is inactive.
        self._buffer = None
        self._buffer_bytes = 0
        self._reserved = None
        self._rxbuf = 2 * (_HEADER_AND_MAC + MAX_DATA_LEN)
        self._peers = []
        self._sent = 0
        self._answered = 0
        self._rx_packets = 0
        self._dropped = 0
        self._arrived = 0
        self._partial_frame = None  # the remainder of a partially written frame
        self._sizes = deque((), _QUEUE_MAX)  # bytes held by each queued frame
        # The bytes that were free at `_measured_at_ms`.
        self._memory = 0
        self._measured_at_ms = None
        self._broadcasts = 0
        self._serial = 0
        # A frame's completion counts only if the frame's serial number is higher than this.
        self._answered_serial = 0
        self._is_polled = False
        self._is_wake_pending = False
        # Each of these buffers was shortened to fit a message. The next call restores their length.
        self._shortened = deque((), 8)
        # irecv() and recv() reuse this list.
        self._items = [None, bytearray(MAX_DATA_LEN)]

    def __repr__(self) -> str:
        return "<ESPNow object>"

    def active(self, on: bool | None = None) -> bool:
        """Switch ESP-NOW on or off, unless `on` is None. Return whether it is on afterwards."""
        if on:
            self._check_driver()
        # The receive buffer exists only while ESP-NOW is on.
        is_active = self._buffer is not None
        if on is not None and bool(on) != is_active:
            self._reserved = bytearray(self._rxbuf) if on else None  # the memory of the real buffer
            # Frames that arrived before this change are discarded.
            self._drain()
            if on:
                self._buffer = bytearray()
                self._buffer_bytes = self._rxbuf
            else:
                self._buffer = None
                self._partial_frame = None
                self._peers.clear()
                # Frames that are still queued are forgotten, and their completions are ignored.
                self._sent = self._answered
                self._answered_serial = self._serial
        return self._buffer is not None

    def config(
        self, name: str | None = None, *, rxbuf: int | None = None, rate: int | None = None
    ) -> int | None:
        """Return the setting `name`, or set the receive buffer's size and the transmit rate."""
        if name == "rxbuf":
            return self._rxbuf
        if rxbuf:
            self._rxbuf = rxbuf
        if rate is not None:
            if not any(map(network.driver.is_active, (network.STA_IF, network.AP_IF))):
                raise OSError(errno.ENOENT)
            if _HAS_ONE_RATE or (rate >= RATE_LORA_250K and not network.driver.has_long_range()):
                raise OSError(errno.EPERM, "ESP_FAIL")
            network.driver.rate = rate
            network.driver.publish()

    def stats(self) -> tuple:
        """Return the numbers of frames sent, confirmed, failed, received and dropped.

        Like the real counters, they are read as signed 32-bit integers (modespnow.c).
        """
        self._drain()
        counts = self._sent, self._answered, 0, self._rx_packets, self._dropped
        return tuple((count + 2**31) % 2**32 - 2**31 for count in counts)

    def _check_driver(self) -> None:
        """Crash the board if it has not created a WLAN interface yet."""
        if not network.driver.interfaces:
            _chip.panic()

    def _check_active(self) -> None:
        if self._buffer is None:
            raise _error("NOT_INIT")

    # --- peers ---

    def add_peer(self, mac: bytes) -> None:
        self._check_driver()
        mac = _check_mac(mac)
        self._check_active()
        if mac in self._peers:
            raise _error("EXIST")
        self._peers.append(mac)

    # --- receiving ---

    def any(self) -> bool:
        self._check_active()
        self._drain()
        self._stay_readable()
        return len(self._buffer) > 0

    def irecv(self, timeout_ms: int = _FOR_EVER_MS) -> list | tuple:
        return self._items if self.recvinto(self._items, timeout_ms) else (None, None)

    def recv(self, timeout_ms: int = _FOR_EVER_MS) -> list | tuple:
        mac, message = self.irecv(timeout_ms)
        return (None, None) if mac is None else [mac, bytes(message)]

    def recvinto(self, items: list, timeout_ms: int = _FOR_EVER_MS) -> int:
        """Move the next frame into `items`, and return its length. Return 0 on a timeout.

        `items` is [sender's MAC, message buffer], optionally followed by the RSSI and the time of
        arrival in ms. Raises ValueError if `items` is invalid or the frame cannot be read whole.
        """
        self._check_active()
        if not isinstance(items, list) or len(items) < 2:
            raise ValueError("ESPNow.recvinto(): Invalid argument")

        # If an earlier call has shortened the caller's buffer, restore its full length.
        message = items[1]
        if any(known is message for known in self._shortened):
            message[len(message) :] = bytes(MAX_DATA_LEN - len(message))
        if not _V2 and len(memoryview(message)) != MAX_DATA_LEN:
            raise ValueError("invalid buffer length")

        if not self._wait(timeout_ms):
            return 0

        # In the receive buffer, each frame consists of a header, the sender's MAC and the body.
        magic, length, ms, rssi = struct.unpack(_LAYOUT, self._take(_HEADER))
        mac = None
        body = None
        if magic == _MAGIC and length <= len(memoryview(message)):
            mac = self._take(ADDR_LEN)
            if mac is not None:
                body = self._take(length)
        if body is None:
            # The frame is corrupt, too long or only partly written. The v2 driver recovers by
            # emptying its buffer, whereas the v1 driver misreads the rest as the next header.
            if _V2:
                self._buffer = bytearray()
            self._stay_readable()
            raise ValueError("ESPNow.recv(): buffer error")

        # Hand the frame to the caller, and record its sender in the peers table.
        message[:length] = body
        items[0] = self.peers_table.record_sender(mac, rssi, ms)
        if len(items) >= 4:
            items[2:4] = rssi, ms

        # Shorten a bytearray to the frame's length, as the real driver does. Remember the
        # bytearray, so that the next call can restore its length.
        if isinstance(message, bytearray):
            if not any(known is message for known in self._shortened):
                self._shortened.append(message)
            message[length:] = b""
        self._stay_readable()
        return length

    def _take(self, count: int) -> bytes | None:
        """Consume `count` bytes from the buffer. If it has fewer, consume none and return None."""
        if len(self._buffer) < count:
            return None
        data = bytes(self._buffer[:count])
        self._buffer[:count] = b""
        return data

    def _wait(self, timeout_ms: int) -> bool:
        """Receive until the buffer holds a header. Return False after `timeout_ms`."""
        start = utime.ticks_ms()
        while True:
            self._drain()
            if len(self._buffer) >= _HEADER:
                return True
            left_ms = timeout_ms - utime.ticks_diff(utime.ticks_ms(), start)
            if timeout_ms < 0:
                # A negative timeout never expires.
                _chip.link.wait(100)
            elif left_ms > 0:
                _chip.link.wait(min(left_ms, 100))
            else:
                return False

    def _drain(self) -> None:
        """Put all frames that have arrived into the buffer, as the Wi-Fi task does."""
        if self._partial_frame is not None:
            self._finish_frame(*self._partial_frame)
        # While a frame is partial, the other core is still writing it, and later frames must wait.
        while self._partial_frame is None:
            datagram = _chip.link.receive()
            if not datagram:
                return
            if datagram[0] == airlink.WAKE:
                self._is_wake_pending = False
            elif datagram[0] == airlink.SENT:
                self._on_sent(airlink.unpack_sent(datagram))
            elif self._buffer is not None:
                # The datagram is a radio frame, and ESP-NOW is active.
                self._store(datagram)

    def _store(self, frame: bytes) -> None:
        """Append a frame to the receive buffer, or count it as dropped if the buffer is full."""
        arrive_us, rssi, length, _ = airlink.unpack_frame(frame)
        # The real ring buffer always leaves one byte unused.
        free_bytes = self._buffer_bytes - 1 - len(self._buffer)
        if _HEADER_AND_MAC + length >= free_bytes:
            self._dropped += 1
            return
        ms = time._host_to_ms(arrive_us) & 0xFFFFFFFF
        # `_chip.link` truncates long frames. `_finish_frame` pads them by `missing` bytes.
        missing = airlink.FRAME_HEADER + length - len(frame)
        # The v1 length field has 8 bits, so a longer v2 frame corrupts the buffer.
        length &= 0xFFFF if _V2 else 0xFF
        self._buffer.extend(struct.pack(_LAYOUT, _MAGIC, length, ms, rssi))

        mac_and_body = memoryview(frame)[airlink.FRAME_HEADER - ADDR_LEN :]
        self._arrived += 1
        if _TORN_EVERY and self._arrived % _TORN_EVERY == 0:
            # Now and then, a reader sees the header before the rest has been written.
            self._partial_frame = mac_and_body, missing
        else:
            self._finish_frame(mac_and_body, missing)

    def _finish_frame(self, data: bytes, missing: int) -> None:
        """Append the rest of a frame after its header, padded with `missing` zeros."""
        self._partial_frame = None
        self._buffer.extend(data)
        self._buffer.extend(bytes(max(0, missing)))
        self._rx_packets += 1

    # --- polling ---

    def ioctl(self, request: int, flags: int) -> int:
        """Implement the stream ioctls that `poll` uses.

        `poll` watches the socket that connects this board to the simulated air. An active radio is
        always writable.
        """
        self._is_polled = True
        if request == _GET_FILENO:
            self._stay_readable()
            return _chip.link.fileno()
        if request != _POLL:
            return -errno.EINVAL
        is_active = self._buffer is not None
        if not is_active:
            return 0
        self._drain()
        events = select.POLLOUT
        if self._buffer:
            events |= select.POLLIN
        return events & flags

    def _stay_readable(self) -> None:
        """Send ourselves a datagram, so that poll() keeps reporting buffered data."""
        if self._is_polled and not self._is_wake_pending and self._buffer:
            self._is_wake_pending = True
            _chip.link.send(_WAKE)

    # --- sending ---

    def send(self, mac: bytes, message: bytes, sync: bool = True) -> bool:
        """Broadcast `message`, regardless of `mac`. With `sync`, wait until it is sent."""
        self._check_active()
        message = memoryview(message)
        mac = _check_mac(mac)
        if sync:
            self._wait_until_sent()
        if not 0 < len(message) <= _MAX_V2:
            raise _error("ARG")
        if mac not in self._peers:
            raise _error("NOT_FOUND")
        self._transmit(message)
        if sync:
            self._wait_until_sent()
        return True

    def _transmit(self, message: bytes) -> None:
        """Wait for room in the driver's queue, and pass `message` to the air. Raises OSError."""
        if not network.driver.is_active(network.STA_IF):
            raise _error("IF")
        self._broadcasts += 1
        # Imitate a leak in the driver: after `leak_after` frames, its queue has no free slots.
        has_leaked = _LEAK_AFTER > 0 and self._broadcasts > _LEAK_AFTER
        size = _FRAME_OVERHEAD + len(message)
        queue_slots = 0 if has_leaked else min(_QUEUE_MAX, self._memory_left() // size)
        # Wait until one slot is free for this frame.
        if not self._wait_for_queue(queue_slots - 1, _QUEUE_TIMEOUT_MS):
            raise _error("NO_MEM")

        self._serial = (self._serial + 1) & 0xFFFF
        _chip.link.send(airlink.pack_send(_chip.link.mac, self._serial, message))
        self._sent += 1
        self._sizes.append(size)
        _chip.in_frames += size

    def _wait_until_sent(self) -> None:
        """Wait until all queued frames have been sent. Raises OSError on a timeout."""
        if not self._wait_for_queue(0, _RESPONSE_TIMEOUT_MS):
            raise OSError(errno.ETIMEDOUT)

    def _wait_for_queue(self, queued_max: int, timeout_ms: int) -> bool:
        """Wait until at most `queued_max` frames are queued. Return False after `timeout_ms`."""
        self._drain()
        start = utime.ticks_ms()
        while self._sent - self._answered > queued_max:
            left_ms = timeout_ms - utime.ticks_diff(utime.ticks_ms(), start)
            if left_ms <= 0:
                return False
            # The waits are short, so that scheduled functions can run between them.
            _chip.link.wait(min(left_ms, 10))
            self._drain()
        return True

    def _on_sent(self, serial: int) -> None:
        """Handle a transmit completion."""
        if self._sizes:
            _chip.in_frames -= self._sizes.popleft()
        # Ignore a completion if the frame was queued before `active(False)`. Serial numbers wrap
        # at 16 bits, so a newer one is ahead by at most half of that range.
        ahead = (serial - self._answered_serial) & 0xFFFF
        is_newer = 0 < ahead <= 0x8000
        if is_newer:
            self._answered_serial = serial
            self._answered += 1

    def _memory_left(self) -> int:
        """Return how many bytes are free for Wi-Fi. The result is cached for _MEMORY_CACHE_MS."""
        now_ms = utime.ticks_ms()
        if (
            self._measured_at_ms is None
            or utime.ticks_diff(now_ms, self._measured_at_ms) >= _MEMORY_CACHE_MS
        ):
            self._measured_at_ms = now_ms
            self._memory = _chip.memory_left()
        return self._memory


_radio = _ESPNow()


class ESPNow:
    """Creating one returns the singleton, because all ESPNow objects share one driver."""

    def __new__(cls) -> _ESPNow:
        return _radio
