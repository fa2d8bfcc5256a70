"""Discovery of serial ports, by the USB vendor ids that ESP32 boards use."""

import json
import pathlib
from dataclasses import dataclass

from raftnow.tools.boards import BoardError

_MAKERS = {
    0x303A: "Espressif",
    0x10C4: "Silicon Labs CP210x",
    0x1A86: "WCH CH34x",
    0x0403: "FTDI",
    0x067B: "Prolific",
}
# On a Mac, these drivers give a board a second port. Apple's remains, but may not work.
_MAKERS_PORTS = ("/dev/cu.wchusbserial", "/dev/cu.SLAB_USBtoUART")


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
    """Return this host's candidate Ports, sorted by name."""
    from serial.tools import list_ports

    present = [port for port in sorted(list_ports.comports()) if port.vid in _MAKERS]
    doubled = {port.location for port in present if port.device.startswith(_MAKERS_PORTS)}
    return [
        Port(port.device, "", port.location, (port.serial_number or "").replace(":", "").lower())
        for port in present
        if port.device.startswith(_MAKERS_PORTS) or port.location not in doubled
    ]


def _virtual(path: pathlib.Path) -> Port:
    """Return the Port of a virtual board (see rigs/virtual/process.py)."""
    return Port(
        str(path), chip=json.loads(path.with_name("settings.json").read_text("utf-8"))["mac"]
    )


def choose(named: list[str] | None, want_all: bool, cluster: str = "") -> list[Port]:
    """Select the ports to work on.

    Args:
        named: Port names given by the user. If empty, ports are discovered.
        want_all: Accept more than one discovered port.
        cluster: The cluster file. Ports of virtual boards next to it replace the host's ports.

    Raises:
        BoardError: No board was found, or several without `want_all`.
    """
    virtual = sorted(pathlib.Path(cluster).parent.glob("*/port")) if cluster else []
    found = {port.name: port for port in [*map(_virtual, virtual)] or find()}
    if named:
        return [found.get(name) or Port(name) for name in named]
    if not found:
        raise BoardError(
            "no board found: plug one in with a USB cable that carries data, as many only charge."
            " If that does not help, see 'If no board is found' in docs/tutorial/first-boards.md"
        )
    if len(found) > 1 and not want_all:
        raise BoardError(
            "there are %d boards (%s): pass --all, or select one with --port"
            % (len(found), ", ".join(found))
        )
    return list(found.values())
