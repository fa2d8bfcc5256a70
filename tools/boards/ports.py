"""The choice of the serial ports on which a command works."""

from raftnow.host_ui.client.usb import ports
from raftnow.host_ui.client.usb.ports import Port
from raftnow.tools.boards import BoardError


def choose(named: list[str] | None, want_all: bool, suggests_all: bool = True) -> list[Port]:
    """Select the ports to work on.

    Args:
        named: Port names given by the user. If empty, ports are discovered.
        want_all: Accept more than one discovered port.
        suggests_all: Whether the error about several boards suggests the option --all.

    Raises:
        BoardError: No board was found, or several without `want_all`.
    """
    by_name = {port.name: port for port in ports.find()}

    if named:
        return [by_name.get(name) or Port.named(name) for name in named]
    if not by_name:
        raise BoardError(
            "no board found: plug one in with a USB cable that carries data, as many only charge."
            " If that does not help, see 'If no board is found' in docs/tutorial/first-boards.md"
        )
    if len(by_name) > 1 and not want_all:
        advice = "select one with --port"
        if suggests_all:
            advice = f"pass --all, or {advice}"
        raise BoardError(f"there are {len(by_name)} boards ({', '.join(by_name)}): {advice}")
    return list(by_name.values())
