"""A host's USB bus, with ports that vanish, return late, and return under other names.

It stands in for pyserial's ports and their list, as they behave on Linux. Everything above that is
real: raftnow, mpremote and esptool.
"""

import errno
import fcntl
import heapq
import itertools
import struct
import termios
import time
from collections.abc import Callable
from random import Random

import serial
from serial.tools.list_ports_common import ListPortInfo

from tests.rigs.simulated_time.clock import NEVER, Clock
from tests.support.harness.foreign_device import STICK

_PREFIX = "/dev/ttyFAKE"
_FIRST_DESCRIPTOR = 100_000
_POLL_S = 0.002


class HostKilled(BaseException):
    """The command has been killed. Nothing that it still does reaches a board."""


class Device:
    """One enumeration of a `board` (usb_boards.UsbBoard), until it disconnects.

    Attributes:
        unread: What the board has sent, and the host has not read yet.
        usable_s: Until this time, udev has not given the port its permissions.
    """

    def __init__(self, board, name: str, usable_s: float) -> None:
        self.board = board
        self.info = ListPortInfo(name, skip_link_detection=True)
        self.is_open = False
        self.unread = bytearray()
        self.usable_s = usable_s


class Bus:
    """The bus, which is a tests.rigs.simulated_time.clock.Task.

    Attributes:
        on_use: Called with the board before each operation on an open port.
    """

    def __init__(self, clock: Clock, random: Random) -> None:
        self.random = random
        self.devices: list[Device] = []
        self.on_use: Callable[[object], object] = lambda board: None
        self.open_ports: list[BusSerial] = []
        self._clock = clock
        self._events = []
        self._order = itertools.count()

    def install(self, patch) -> None:
        """Replace the host's serial ports with this bus. `patch` is a pytest.MonkeyPatch."""
        real_serial = serial.serial_for_url
        real_ioctl = fcntl.ioctl

        # Both replacements call the real function for any port that is not on this bus.
        def serial_for_url(name, do_not_open=False, **options):
            if not name.startswith(_PREFIX):
                return real_serial(name, do_not_open=do_not_open, **options)
            port = BusSerial(self, name, _FIRST_DESCRIPTOR + next(self._order), **options)
            if not do_not_open:
                port.open()
            return port

        def ioctl(descriptor, *arguments):
            for port in self.open_ports:
                if port.fileno() == descriptor:
                    return port.ioctl(*arguments)
            return real_ioctl(descriptor, *arguments)

        patch.setattr(serial, "serial_for_url", serial_for_url)
        patch.setattr(fcntl, "ioctl", ioctl)
        for function in "serial.tools.list_ports.comports", "esp_pylib.serial_ports._comports":
            patch.setattr(function, lambda: [STICK, *(device.info for device in self.devices)])

    def attach(self, board, delay_s: float) -> Device:
        """Give `board` a port that can be opened after `delay_s`, and return its Device.

        The port gets the lowest free name. A vanished port keeps its name while it is open.
        """
        taken = {device.info.device for device in self.devices}
        taken |= {port.port for port in self.open_ports}
        names = (f"{_PREFIX}{number}" for number in itertools.count())
        name = next(name for name in names if name not in taken)
        self.devices.append(Device(board, name, self._clock.now_us / 1e6 + delay_s))
        return self.devices[-1]

    def after(self, seconds: float, call: Callable[[], object]) -> None:
        due_us = self._clock.now_us + round(1e6 * seconds)
        heapq.heappush(self._events, (due_us, next(self._order), call))

    def _next_due_us(self):
        if not self._events:
            return NEVER
        due_us, _, _ = self._events[0]
        return due_us

    def waits_for(self):
        """Tell the clock when the next event is due, in µs. The bus waits for no files."""
        return self._next_due_us(), []

    def run(self) -> None:
        while self._next_due_us() <= self._clock.now_us:
            _, _, call = heapq.heappop(self._events)
            call()


class BusSerial(serial.SerialBase):
    """A port on the bus. Once it has vanished, each call fails as in pyserial's serialposix.py."""

    def __init__(self, bus: Bus, name: str, descriptor: int, **options) -> None:
        self._bus = bus
        self._descriptor = descriptor
        super().__init__(None, **options)
        self.port = name

    def open(self) -> None:
        device = next((one for one in self._bus.devices if one.info.device == self.port), None)
        if device is None:
            raise serial.SerialException(errno.ENOENT, "could not open port")
        # A new port is listed at once, but the permission to open it follows a moment later.
        if time.monotonic() < device.usable_s:
            raise serial.SerialException(errno.EACCES, "could not open port")
        if device.is_open:
            raise serial.SerialException(errno.EAGAIN, "Could not exclusively lock port")

        self.device = device
        self._reconfigure_port()
        self.is_open = True
        device.is_open = True
        self._bus.open_ports.append(self)
        device.unread.clear()
        # Linux raises both lines when a port is opened (tty_port_block_til_ready).
        device.board.set_lines(dtr=True, rts=True)

    def close(self) -> None:
        if self.is_open:
            self.is_open = False
            self.device.is_open = False
            self._bus.open_ports.remove(self)
            is_plugged_in = self.device in self._bus.devices
            if is_plugged_in:
                # Linux drops both lines when a port is closed (HUPCL).
                self.device.board.set_lines(dtr=False, rts=False)

    def fileno(self) -> int:
        return self._descriptor

    def _board_or_raise(self, error: type[Exception]):
        """Return the board, or raise `error` if the port has vanished."""
        self._bus.on_use(self.device.board)
        if self.device not in self._bus.devices:
            raise error(errno.EIO, "Input/output error")
        return self.device.board

    @property
    def in_waiting(self) -> int:
        self._board_or_raise(OSError)
        return len(self.device.unread)

    def read(self, size: int = 1) -> bytes:
        end_s = time.monotonic() + self.timeout
        unread = self.device.unread
        while True:
            # The port may vanish while the read waits.
            self._board_or_raise(serial.SerialException)
            if len(unread) >= size or time.monotonic() >= end_s:
                break
            time.sleep(_POLL_S)

        data = bytes(unread[:size])
        del unread[:size]
        return data

    def write(self, data: bytes) -> int:
        board = self._board_or_raise(serial.SerialException)
        is_accepted = board.receive(bytes(data))
        if not is_accepted:
            time.sleep(self.write_timeout)
            raise serial.SerialTimeoutException("Write timeout")
        return len(data)

    def reset_input_buffer(self) -> None:
        self._board_or_raise(termios.error)
        self.device.unread.clear()

    def reset_output_buffer(self) -> None:
        """Only raise if the port has vanished. This fake buffers no output."""
        self._board_or_raise(termios.error)

    def _reconfigure_port(self) -> None:
        """Only raise if the port has vanished. This fake has no settings to apply."""
        self._board_or_raise(termios.error)

    def _update_dtr_state(self) -> None:
        board = self._board_or_raise(OSError)
        board.set_lines(self.dtr, board.rts)

    def _update_rts_state(self) -> None:
        board = self._board_or_raise(OSError)
        board.set_lines(board.dtr, self.rts)

    def ioctl(self, request: int, argument: bytes) -> bytes:
        """Set (TIOCMSET), clear (TIOCMBIC) or just read DTR and RTS, and return their bits."""
        board = self._board_or_raise(OSError)
        bits = 0
        if board.dtr:
            bits |= termios.TIOCM_DTR
        if board.rts:
            bits |= termios.TIOCM_RTS

        (requested_bits,) = struct.unpack("I", argument)
        if request == termios.TIOCMSET:
            bits = requested_bits
        elif request == termios.TIOCMBIC:
            bits &= ~requested_bits

        board.set_lines(bool(bits & termios.TIOCM_DTR), bool(bits & termios.TIOCM_RTS))
        return struct.pack("I", bits)
