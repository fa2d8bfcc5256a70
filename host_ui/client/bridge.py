"""`raftnow bridge`: connects a collector on a serial port to a UDP port of this host.

Each datagram goes over the serial line unchanged, with the address of its client
(collector/serial.py).
"""

import contextlib
import os
import socket
import time

import serial

from raftnow.collector.protocol import DATAGRAM_MAX
from raftnow.collector.serial import END, unwrap, wrap

BAUD = 115200
_WAIT_S = 0.005  # for a datagram, before we look again what the board says
_REOPEN_S = 0.2
_SILENT_S = 10
_TEXT_MAX = 65536


class BridgeError(RuntimeError):
    """The text says what to do."""


def run(port, host, udp_port, on_progress, until=lambda: False):
    """Forward datagrams between the serial `port` and UDP `host`:`udp_port` until `until()` is
    true. `on_progress(text)` gets the text that the board prints. Raises BridgeError."""
    with contextlib.ExitStack() as stack:
        try:
            line = stack.enter_context(serial.Serial(port, BAUD, timeout=0, write_timeout=1))
        except OSError as error:
            why = os.strerror(error.errno) if error.errno else error
            raise BridgeError("cannot open %s: %s" % (port, why)) from error
        udp = stack.enter_context(socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
        try:
            udp.bind((host, udp_port))
        except OSError as error:
            raise BridgeError("UDP port %d: %s" % (udp_port, error.strerror)) from error
        udp.settimeout(_WAIT_S)  # select cannot wait for a serial port on Windows
        pending, last, asked_s = b"", b"", None
        while not until():
            wrapped = b""
            with contextlib.suppress(OSError):  # nothing came, or a client on Windows has ended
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
                raise BridgeError(text % port)
