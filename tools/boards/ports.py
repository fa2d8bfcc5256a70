"""Serial ports that may have a board: by the makers of the USB chips on ESP32 boards."""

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


@dataclass(eq=False)
class Port:
    """A serial port. `loader`: as esptool takes it, the same but for stand-ins."""

    name: str  # as mpremote takes it
    loader: str = ""
    location: str | None = None  # of the plug, if the system tells
    chip: str | None = None  # the board's Wi-Fi MAC in hexadecimal, if its USB tells

    def __post_init__(self):
        self.loader = self.loader or self.name

    def find_again(self):
        """A chip with USB of its own may come back under another name when other software runs."""
        for port in find():
            if self.location and port.location == self.location:
                self.name = port.name


def find():
    """[Port] of this computer, in the order of their names."""
    from serial.tools import list_ports

    there = [port for port in sorted(list_ports.comports()) if port.vid in _MAKERS]
    return [
        Port(port.device, "", port.location, (port.serial_number or "").replace(":", "").lower())
        for port in there
    ]


def _virtual(path):
    """The Port of a virtual board: rigs/virtual/process.py."""
    return Port(str(path), chip=json.loads(path.with_name("settings.json").read_text())["mac"])


def choose(named, want_all, cluster=""):
    """The ports to work on: those `named`, or all, or the only one. The virtual boards of a
    `cluster` have theirs beside its file. BoardError: none, or which?"""
    virtual = sorted(pathlib.Path(cluster).parent.glob("*/port")) if cluster else []
    found = {port.name: port for port in [*map(_virtual, virtual)] or find()}
    if named:
        return [found.get(name) or Port(name) for name in named]
    if not found:
        raise BoardError(
            "no board found: plug one in with a USB cable that carries data, as many only charge."
            " If that does not help, see 'If no board is found' in docs/first-boards.md"
        )
    if len(found) > 1 and not want_all:
        raise BoardError(
            "there are %d boards (%s): say --all, or which with --port"
            % (len(found), ", ".join(found))
        )
    return list(found.values())
