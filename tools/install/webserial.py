"""pyserial in a browser, over Web Serial: esptool and mpremote run unchanged.

Each call waits for the browser (`run_sync`), and the page stays alive meanwhile. There is one port,
which a person has chosen (`page.port`).
"""

import asyncio
import contextlib
import errno
import sys
import time

import page  # a module of JavaScript: install.js
import serial
from esp_pylib import serial_reset
from pyodide.ffi import JsException, run_sync, to_js
from serial.serialutil import SerialBase, SerialException, SerialTimeoutException

NAME = "the USB port"
_BUFFER = 1 << 16  # bytes that the browser keeps while Python computes
_SENT_S = 1


class Stopped(Exception):
    """The board is away, and nobody waits for it."""


class Serial(SerialBase):
    """The port as pyserial has it. Raises SerialException with the numbers of errors of a host."""

    _last = None  # the port that was opened last: an exception may have left it open

    def open(self):
        """Raises Stopped, or SerialException if another program uses the port."""
        if Serial._last:
            Serial._last.close()
        self._unread = bytearray()
        self._has_come = asyncio.Event()
        try:
            self._device = run_sync(page.port())
        except JsException as error:
            raise Stopped(error.message)
        self._begin()

    def _begin(self):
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

    async def _listen(self):
        """Collect what comes. An error on the line ends a stream, and the next one goes on."""
        while self.is_open and self._device.readable:
            self._reader = self._device.readable.getReader()
            with contextlib.suppress(JsException):
                while not (chunk := await self._reader.read()).done:
                    self._unread += chunk.value.to_bytes()
                    self._has_come.set()
            self._reader.releaseLock()
            self._reader = None
        self._has_come.set()

    def close(self):
        """The lines stay as they are."""
        if self.is_open:
            self.is_open = False
            run_sync(self._end())

    async def _end(self):
        if self._reader:
            with contextlib.suppress(JsException):  # a board that is gone has done so
                await self._reader.cancel()
        await self._listening
        with contextlib.suppress(JsException, TimeoutError):  # else what is on its way is dropped
            await asyncio.wait_for(self._writer.close(), _SENT_S)
        self._writer.releaseLock()
        with contextlib.suppress(JsException):
            await self._device.close()

    def _reconfigure_port(self):
        if self._baudrate != self._speed:  # a port has one speed as long as it is open
            self.close()
            self._begin()

    @property
    def in_waiting(self):
        """Bytes that have come."""
        if not self._unread and self._listening.done():
            raise SerialException(errno.ENXIO, "the board is gone")
        return len(self._unread)

    def read(self, size=1):
        """So many bytes, or fewer when the timeout has passed."""
        end = time.monotonic() + (1e9 if self._timeout is None else self._timeout)
        while self.in_waiting < size and (left := end - time.monotonic()) > 0:
            self._has_come.clear()
            with contextlib.suppress(TimeoutError):
                run_sync(asyncio.wait_for(self._has_come.wait(), left))
        data = bytes(self._unread[:size])
        del self._unread[:size]
        return data

    def write(self, data):
        """Returns when the browser has taken it."""
        try:
            run_sync(asyncio.wait_for(self._writer.write(to_js(bytes(data))), self._write_timeout))
        except TimeoutError:
            raise SerialTimeoutException("the board takes nothing")
        except JsException as error:
            raise SerialException(errno.ENXIO, error.message)
        return len(data)

    def reset_input_buffer(self):
        """Forget what has come."""
        time.sleep(0)  # what the browser has
        self._unread.clear()

    def reset_output_buffer(self):
        """`write` leaves nothing behind."""

    def set_lines(self, dtr, rts):
        """Both at once: on boards, they are reset and boot."""
        self._dtr_state, self._rts_state = dtr, rts
        try:
            run_sync(self._device.setSignals(dataTerminalReady=dtr, requestToSend=rts))
        except JsException as error:
            # EINVAL, as on a host, if the adapter has no such lines: esptool then goes on without.
            is_gone = self._listening.done()
            raise SerialException(errno.ENXIO if is_gone else errno.EINVAL, error.message)

    def _update_dtr_state(self):
        self.set_lines(self._dtr_state, self._rts_state)

    _update_rts_state = _update_dtr_state


def comports(include_links=False):
    """What pyserial lists: the port with its USB numbers, by which esptool knows how to reset."""
    from serial.tools.list_ports_common import ListPortInfo

    port = ListPortInfo(NAME)
    port.vid, port.pid = page.usb()
    return [port]


# Before anything imports esptool or mpremote: see install.js.
sys.modules["serial.tools.list_ports_posix"] = sys.modules[__name__]
serial.Serial = Serial
serial_reset.set_dtr_rts = Serial.set_lines  # Unix has a call for that
serial_reset.HUPCL = None
