"""`raftnow bridge`: connects a collector on a serial port to a UDP port of this host.

Each datagram crosses the serial line unchanged, together with its client's address
(collector/serial.py).
"""

import contextlib
import os
import socket
import time
from collections.abc import Callable

import serial

from raftnow.collector.protocol import DATAGRAM_MAX
from raftnow.collector.serial import END, unwrap, wrap
from raftnow.host_ui.client.errors import UserError

BAUD = 115200
_WAIT_S = 0.005  # wait for a datagram this long before polling the serial port again
_REOPEN_S = 0.2
_SILENT_S = 10
_TEXT_MAX = 65536


def run(
    port: str,
    host: str,
    udp_port: int,
    on_progress: Callable[[str], object],
    until: Callable[[], bool] = lambda: False,
) -> None:
    """Forward datagrams between a serial port and a UDP socket.

    Args:
        port: The collector's serial port.
        host: The address to bind the UDP socket to.
        udp_port: The UDP port to listen on.
        on_progress: Called with the board's console output and with status messages.
        until: Called in each iteration; the bridge stops when it returns True.

    Raises:
        UserError: If a port cannot be opened, or the board does not respond like a collector.
    """
    with contextlib.ExitStack() as stack:
        try:
            line = stack.enter_context(serial.Serial(port, BAUD, timeout=0, write_timeout=1))
        except OSError as error:
            why = os.strerror(error.errno) if error.errno else error
            raise UserError("cannot open %s: %s" % (port, why)) from error
        udp = stack.enter_context(socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
        try:
            udp.bind((host, udp_port))
        except OSError as error:
            raise UserError("UDP port %d: %s" % (udp_port, error.strerror)) from error
        udp.settimeout(_WAIT_S)  # select cannot wait for a serial port on Windows
        pending, last, asked_s = b"", b"", None
        while not until():
            wrapped = b""
            with contextlib.suppress(OSError):  # timeout, or a client on Windows has exited
                datagram, (requester, requester_port) = udp.recvfrom(DATAGRAM_MAX)
                wrapped = wrap(
                    socket.inet_aton(requester) + requester_port.to_bytes(2, "big"), datagram
                )
                asked_s = asked_s or time.monotonic()
            try:
                line.write(wrapped)
                pending += line.read(_TEXT_MAX)
            except OSError:  # the USB port of some chips disappears while they restart
                if line.is_open:
                    line.close()
                    on_progress("%s is gone: plug the collector in again" % port)
                time.sleep(_REOPEN_S)
                with contextlib.suppress(OSError):
                    line.open()
                continue
            *chunks, pending = pending[-_TEXT_MAX:].split(END)
            for chunk in chunks:
                unwrapped = unwrap(chunk)
                if unwrapped is not None:
                    last, address = unwrapped[0] or last, unwrapped[1]
                    destination = socket.inet_ntoa(address[:4]), int.from_bytes(address[4:], "big")
                    with contextlib.suppress(OSError):
                        udp.sendto(last, destination)
                elif chunk.strip():
                    on_progress(chunk.decode(errors="replace").strip())
            if not last and asked_s and time.monotonic() - asked_s > _SILENT_S:
                text = 'nothing but text comes from %s: is it a collector with link = "serial"?'
                raise UserError(text % port)
