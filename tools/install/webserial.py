"""A pyserial backend over Web Serial, so that esptool and mpremote run unchanged in a browser.

Calls block through `run_sync`, which keeps the page responsive. There is a single port, selected by
the user (`page.port`).
"""

import asyncio
import contextlib
import errno
import sys
import time

import page  # a JavaScript module, registered by install.js
import serial
from esp_pylib import serial_reset
from pyodide.ffi import JsException, run_sync, to_js
from serial.serialutil import SerialBase, SerialException, SerialTimeoutException

NAME = "the USB port"
_BUFFER = 1 << 16  # bytes that the browser buffers while Python is busy
_SENT_S = 1


class Stopped(Exception):
    """The board is disconnected, and the installer is not waiting for it to reconnect."""


class Serial(SerialBase):
    """A pyserial port over Web Serial. Raises SerialException with the errno that a host gives."""

    _last = None  # the most recently opened port, which an exception may have left open

    def open(self) -> None:
        """Open the selected port.

        Raises:
            Stopped: The board is disconnected.
            SerialException: Another program is using the port.
        """
        if Serial._last:
            Serial._last.close()
        self._unread = bytearray()
        self._data_ready = asyncio.Event()
        try:
            self._device = run_sync(page.port())
        except JsException as error:
            raise Stopped(error.message)
        self._begin()

    def _begin(self) -> None:
        try:
            run_sync(self._device.open(baudRate=self._baudrate, bufferSize=_BUFFER))
        except JsException as error:
            raise SerialException(errno.EBUSY, error.message)
        self._speed = self._baudrate
        self._reader = None
        self._writer = self._device.writable.getWriter()
        self.is_open = True
        Serial._last = self
        self._listening = asyncio.ensure_future(self._listen())

    async def _listen(self) -> None:
        """Buffer incoming bytes. A line error closes the stream, so continue with the next one."""
        while self.is_open and self._device.readable:
            self._reader = self._device.readable.getReader()
            with contextlib.suppress(JsException):
                while not (chunk := await self._reader.read()).done:
                    self._unread += chunk.value.to_bytes()
                    self._data_ready.set()
            self._reader.releaseLock()
            self._reader = None
        self._data_ready.set()

    def close(self) -> None:
        """Close the port without changing DTR and RTS."""
        if self.is_open:
            self.is_open = False
            run_sync(self._end())

    async def _end(self) -> None:
        if self._reader:
            with contextlib.suppress(JsException):  # already closed if the board was unplugged
                await self._reader.cancel()
        await self._listening
        with contextlib.suppress(JsException, TimeoutError):  # flush pending output
            await asyncio.wait_for(self._writer.close(), _SENT_S)
        self._writer.releaseLock()
        with contextlib.suppress(JsException):
            await self._device.close()

    def _reconfigure_port(self) -> None:
        if self._baudrate != self._speed:  # the baud rate can only be set when opening
            self.close()
            self._begin()

    @property
    def in_waiting(self) -> int:
        """The number of bytes in the input buffer."""
        if not self._unread and self._listening.done():
            raise SerialException(errno.ENXIO, "the board is disconnected")
        return len(self._unread)

    def read(self, size: int = 1) -> bytes:
        """Read `size` bytes, or fewer if the timeout expires."""
        end = time.monotonic() + (1e9 if self._timeout is None else self._timeout)
        while self.in_waiting < size and (left := end - time.monotonic()) > 0:
            self._data_ready.clear()
            with contextlib.suppress(TimeoutError):
                run_sync(asyncio.wait_for(self._data_ready.wait(), left))
        data = bytes(self._unread[:size])
        del self._unread[:size]
        return data

    def write(self, data: bytes) -> int:
        """Write `data`, and return its length once the browser has accepted it."""
        try:
            run_sync(asyncio.wait_for(self._writer.write(to_js(bytes(data))), self._write_timeout))
        except TimeoutError:
            raise SerialTimeoutException("write timeout: the board accepts no data")
        except JsException as error:
            raise SerialException(errno.ENXIO, error.message)
        return len(data)

    def reset_input_buffer(self) -> None:
        """Discard all received bytes."""
        time.sleep(0)  # let the browser deliver what it has buffered
        self._unread.clear()

    def reset_output_buffer(self) -> None:
        """Do nothing: `write` does not buffer."""

    def set_lines(self, dtr: bool, rts: bool) -> None:
        """Set DTR and RTS in one call. On a board, they control the boot and reset pins."""
        self._dtr_state, self._rts_state = dtr, rts
        try:
            run_sync(self._device.setSignals(dataTerminalReady=dtr, requestToSend=rts))
        except JsException as error:
            # As on a host, EINVAL means that the adapter lacks these lines, which esptool
            # tolerates.
            is_gone = self._listening.done()
            raise SerialException(errno.ENXIO if is_gone else errno.EINVAL, error.message)

    def _update_dtr_state(self) -> None:
        self.set_lines(self._dtr_state, self._rts_state)

    _update_rts_state = _update_dtr_state


def comports(include_links: bool = False) -> list:
    """List the port with its USB ids, from which esptool chooses the reset sequence."""
    from serial.tools.list_ports_common import ListPortInfo

    port = ListPortInfo(NAME)
    port.vid, port.pid = page.usb()
    return [port]


# These patches must be applied before esptool or mpremote is imported: see install.js.
sys.modules["serial.tools.list_ports_posix"] = sys.modules[__name__]
serial.Serial = Serial
serial_reset.set_dtr_rts = Serial.set_lines  # replaces a Unix-only ioctl
serial_reset.HUPCL = None
