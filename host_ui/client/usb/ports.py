"""Finding, claiming and opening the serial ports of boards.

Whoever opens a port holds its claim. The USB link gives its claim up when another command waits for
the port, so `raftnow flash` works while the viewer is open.
"""

import contextlib
import errno
import os
import time
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from typing import BinaryIO

import serial
from mpremote.transport import TransportError
from mpremote.transport_serial import SerialTransport
from serial.tools import list_ports
from serial.tools.list_ports_common import ListPortInfo

from raftnow.host_ui.client.errors import UserError
from raftnow.host_ui.client.usb.locks import shared_file, try_lock

BAUD = 115200
_MAKERS = {
    0x303A: "Espressif",
    0x10C4: "Silicon Labs CP210x",
    0x1A86: "WCH CH34x",
    0x0403: "FTDI",
    0x067B: "Prolific",
}
# On a Mac, these drivers give a board a second port. Apple's remains, but may not work.
_MAKERS_PORTS = ("/dev/cu.wchusbserial", "/dev/cu.SLAB_USBtoUART")
_SERIAL_NUMBER_MIN = 5  # A shorter one is not unique: every CP2102 has "0001".
_CLAIM_S = 3
_RETRY_S = 0.02


class PortError(UserError):
    """A port cannot be opened. The message says why, and what to do."""


@dataclass(eq=False)
class Port:
    """A serial port that may have a board."""

    name: str  # for mpremote
    loader: str = ""  # for esptool; differs from `name` only for fake chips
    location: str | None = None  # the physical USB socket, if the OS reports it
    chip: str | None = None  # the board's Wi-Fi MAC in hex, if it is the USB serial number

    def __post_init__(self) -> None:
        self.loader = self.loader or self.name

    def find_again(self) -> None:
        """Refresh `name`: a chip with native USB may re-enumerate under another name."""
        for port in find():
            if self.location and port.location == self.location:
                self.name = port.name


def find() -> list[Port]:
    """Return the Ports whose USB vendor is one that ESP32 boards use, sorted by name."""
    return [
        Port(port.device, "", port.location, (port.serial_number or "").replace(":", "").lower())
        for port in _adapters()
        if port.vid in _MAKERS
    ]


def _adapters() -> list[ListPortInfo]:
    """Return one port for each serial adapter on USB."""
    present = [port for port in sorted(list_ports.comports()) if port.vid]
    doubled = {port.location for port in present if port.device.startswith(_MAKERS_PORTS)}
    return [
        port
        for port in present
        if port.device.startswith(_MAKERS_PORTS) or port.location not in doubled
    ]


def identity_of(name: str) -> str:
    """Return the string by which `locate` finds the port `name` again, or "" if it is gone.

    The names of USB ports change, so the string has the adapter's serial number or else its socket.
    """
    for adapter in _adapters():
        if adapter.device in (name, os.path.realpath(name)):
            return _identity(adapter)
    return os.path.abspath(name) if os.path.exists(name) else ""


def locate(identities: Collection[str]) -> dict[str, str]:
    """Return {port name: identity} of those `identities` that are plugged in."""
    present = {adapter.device: _identity(adapter) for adapter in _adapters()}
    found = {name: identity for name, identity in present.items() if identity in identities}
    return found | {path: path for path in identities if os.path.exists(path)}


def _identity(adapter: ListPortInfo) -> str:
    model = f"{adapter.vid:04x}:{adapter.pid:04x}"
    if len(adapter.serial_number or "") >= _SERIAL_NUMBER_MIN:
        return f"{model} number {adapter.serial_number}"
    return f"{model} at {adapter.location or adapter.device}"


def try_claim(name: str) -> BinaryIO | None:
    """Claim the port `name` until the returned file is closed. Return None if it is claimed."""
    return try_lock(shared_file(os.path.realpath(name), "claimed"))


def _try_want(name: str) -> BinaryIO | None:
    return try_lock(shared_file(os.path.realpath(name), "wanted"))


def is_wanted(name: str) -> bool:
    """Return True if a command waits for the claim on the port `name`."""
    lock = _try_want(name)
    if lock is not None:
        lock.close()
    return lock is None


@contextlib.contextmanager
def claimed(name: str) -> Iterator[None]:
    """Take the port `name` from the USB link, and keep the link off it until the block ends.

    The block also runs if that fails, because opening the port then gives the better message.
    """
    claim = None
    with contextlib.suppress(OSError), contextlib.ExitStack() as waiting:
        end_s = time.monotonic() + _CLAIM_S
        while not (claim := try_claim(name)) and time.monotonic() < end_s:
            if wanted := _try_want(name):
                waiting.enter_context(wanted)
            time.sleep(_RETRY_S)
    with claim or contextlib.nullcontext():
        yield


def open_port(name: str, read_s: float, write_s: float) -> SerialTransport:
    """Open a port exclusively. mpremote sets DTR and RTS in an order that resets no board.

    Args:
        name: The port.
        read_s: The timeout of a read.
        write_s: The timeout of a write.

    Raises:
        PortError: The port cannot be opened.
    """
    try:
        with contextlib.suppress(TransportError):
            transport = SerialTransport(name, BAUD, timeout=read_s)
            serial_of(transport).write_timeout = write_s
            return transport
        # mpremote gives no reason, so open the port directly to get one.
        serial.serial_for_url(name, exclusive=True).close()
    except Exception as error:  # pyserial lets termios.error through, which is no OSError
        raise PortError(open_error_text(name, error)) from None
    raise PortError(f"{name} cannot be opened: try again")


def close_port(transport: SerialTransport) -> None:
    """Close a port without resetting its board. The port may be gone."""
    try:
        transport.close()
    except OSError:
        serial_of(transport).close()


def serial_of(transport: SerialTransport) -> serial.SerialBase:
    """Return the underlying serial port. mpremote wraps it only while a folder is mounted."""
    assert isinstance(transport.serial, serial.SerialBase)
    return transport.serial


def open_error_text(name: str, error: Exception) -> str:
    """Return the message for the OS `error` from opening the port `name`."""
    number = getattr(error, "errno", None)
    text = str(error)  # Windows provides only the text.
    if number in (errno.EACCES, errno.EPERM):
        return (
            f"no permission to open {name}: add yourself to the group that owns it"
            " (on Debian: sudo adduser $USER dialout), then log in again"
        )
    if number in (errno.EBUSY, errno.EAGAIN) or "lock" in text or "PermissionError" in text:
        return f"another program uses {name}: close that program"
    if number in (errno.ENOENT, errno.ENXIO, errno.ENODEV, errno.EIO) or "FileNotFound" in text:
        return f"there is no board at {name}: is it plugged in, with a cable that carries data?"
    return f"{name} cannot be opened: {error}"
