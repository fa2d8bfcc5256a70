"""The choice of the serial ports on which a command works.

Opening a port resets many devices. So a command opens a port that neither the user nor the cluster
file names only after it has listed that port, and the user has agreed.
"""

import pathlib
from collections.abc import Callable, Sequence
from os import PathLike

from raftnow.host_ui.client.config.cluster_config import ClusterConfig
from raftnow.host_ui.client.usb import ports
from raftnow.host_ui.client.usb.ports import Port
from raftnow.tools.boards import BoardError, Reporter


def choose(
    named: list[str] | None,
    path: str | PathLike,
    reporter: Reporter,
    want_all: bool,
    suggests_all: bool = True,
    pick: Callable[[list[Port]], Port] | None = None,
) -> list[Port]:
    """Return the ports that a command may open.

    Args:
        named: Port names given by the user. If empty, ports are discovered.
        path: The cluster file, which need not exist.
        reporter: Is told which devices are left out, and asks about the unknown ones.
        want_all: Accept more than one discovered port.
        suggests_all: Whether the error about several boards suggests the option --all.
        pick: If given, only the port that it picks is used. It must open no unknown port.

    Raises:
        BoardError: No board was found, or several without `want_all`, or the user has declined.
    """
    if named:
        chosen = [Port.named(name) for name in named]
    else:
        chosen = _require_boards(discover(path, reporter), want_all, suggests_all)
    if pick:
        chosen = [pick(chosen)]
    confirm_unknown(chosen, reporter)
    return chosen


def _require_boards(found: list[Port], want_all: bool, suggests_all: bool) -> list[Port]:
    if not found:
        raise BoardError(
            "no board found: plug one in with a USB cable that carries data, as many only charge."
            " If that does not help, see 'If no board is found' in docs/tutorial/first-boards.md"
        )
    if len(found) > 1 and not want_all:
        advice = "select one with --port"
        if suggests_all:
            advice = f"pass --all, or {advice}"
        names = ", ".join(port.name for port in found)
        raise BoardError(f"there are {len(found)} boards ({names}): {advice}")
    return found


def discover(path: str | PathLike, reporter: Reporter) -> list[Port]:
    """Return the ports that may have boards. Mark those that the cluster file at `path` lacks."""
    boards = ClusterConfig.load(path).boards if pathlib.Path(path).exists() else []
    recorded = ports.locate([board.usb for board in boards])
    # On native USB, the serial number is the MAC address.
    addresses = {board.chip for board in boards}

    found = []
    for port in ports.find(with_other_products=True):
        port.is_unknown = port.name not in recorded and port.serial_number not in addresses
        if port.is_unknown and port.is_other_product:
            reporter.info(
                port.name,
                f"left out, because it is a {port.product!r}. If that is an ESP32 board, name it"
                " with --port",
            )
        else:
            found.append(port)
    return found


def confirm_unknown(chosen: Sequence[Port], reporter: Reporter) -> None:
    """List the unknown ports among `chosen`, and ask once. Raises BoardError for a no."""
    unknown = [port for port in chosen if port.is_unknown]
    for port in unknown:
        product = f" ({port.product})" if port.product else ""
        reporter.info(port.name, f"an unknown device{product}, which may restart when it is opened")
    if unknown:
        reporter.confirm(
            "Is each of these an ESP32 board for this command? If not, name the boards with --port."
        )
