"""How the commands reach boards. usb.py implements this for real ones, and the rigs for others.

Every method may raise BoardError.
"""

import enum
from collections.abc import Callable, Collection, Iterable, Iterator
from pathlib import Path
from typing import Protocol, Self

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.usb.port_record import Port
from raftnow.client.usb.tap_protocol import Notice
from raftnow.tools.image.images import Image, Kind

type Say = Callable[[str], object]


class Contents(enum.Enum):
    """What a board's flash holds. Some damage shows only when MicroPython tries to mount it."""

    NOTHING = enum.auto()  # It is blank, or an interrupted run has begun to write it.
    RAFTNOW = enum.auto()  # our partition table, and a file system that MicroPython can mount
    DAMAGED = enum.auto()  # our partition table, but no such file system
    OTHER = enum.auto()


class Repl(Protocol):
    """A connection to MicroPython (serial.SerialBoard). Leaving a `with` block restarts the board.

    A method raises serial.NotRunning if MicroPython does not answer.
    """

    @property
    def port(self) -> str: ...
    def __enter__(self) -> Self: ...
    def __exit__(self, exception_type: type | None, /, *_: object) -> None: ...
    def run(self, code: str) -> str: ...
    def files(self) -> dict[str, int]: ...
    def holds(self, path: str, data: bytes) -> bool: ...
    def read(self, path: str) -> bytes: ...
    def write(self, path: str, data: bytes) -> None: ...
    def delete(self, path: str) -> None: ...
    def restart(self) -> None: ...
    def wait_for(self, text: str, timeout_s: float) -> str: ...
    def lines(self, timeout_s: float) -> Iterator[str]: ...


class Bootloader(Protocol):
    """A connection to a bootloader. Leaving a `with` block restarts the board."""

    kind: Kind
    flash_bytes: int

    def __enter__(self) -> Self: ...
    def __exit__(self, *_: object) -> None: ...
    def mac(self) -> str: ...
    def psram(self) -> str: ...
    def lacks_second_core(self) -> bool: ...
    def contents(self) -> Contents: ...
    def read(self, address: int, size: int) -> bytes: ...
    def journal_headers(self) -> list[bytes]: ...
    def erase(self) -> None: ...
    def write(
        self, image: Image, keep_data: bool, progress: Callable[[int, int], object]
    ) -> None: ...


class Usb(Protocol):
    """The boards on this host's USB."""

    def repl(self, port: Port) -> Repl:
        """Open the port of a board that may run MicroPython."""
        ...

    def wait_for_repl(self, port: Port, say: Say | None) -> Repl:
        """Wait for a board to start. If there is a `say`, use it to ask for the RESET button."""
        ...

    def bootloader(self, port: Port, say: Say) -> Bootloader:
        """Restart a board into its bootloader. `say` asks for its buttons, if it needs them."""
        ...

    def image(self, kind: Kind, app: dict[str, bytes], file: Path | None, is_fast: bool) -> Image:
        """Build an image that these boards can run. Raises ImageError.

        Args:
            kind: The chip model.
            app: {module path: .mpy data} of the app to freeze beside the firmware.
            file: The MicroPython image to build on, or None for the official one.
            is_fast: The cluster file's `fast_flash`.
        """
        ...

    def link_ports(self, cluster: ClusterConfig) -> Collection[str]:
        """Return the identity of each plugged port through which a link might reach `cluster`."""
        ...

    def find_nodes(self, ports: Iterable[Port], cluster: ClusterConfig) -> dict[Port, int]:
        """Return {port: node id} of the nodes that tell their id without being stopped."""
        ...

    def listen(self, port: Port) -> Notice | None:
        """Let `port.console` see a board's output for a few seconds, without stopping it.

        Return the board's reason for having no USB link, if it gives one.
        """
        ...

    def map[Item, Result](
        self, function: Callable[[Item], Result], items: Collection[Item]
    ) -> list[Result]:
        """Return `function(item)` for each item. Each concerns one board, so they may overlap."""
        ...
