"""The firmware's entry point, which MicroPython runs as /main.py after boot.py."""

TYPE_CHECKING = False
if TYPE_CHECKING:
    from raftnow.firmware.board.start import Started
    from raftnow.firmware.config import Config


def collect(config: "Config") -> None:
    """Run this board as a collector. The import is here so that a node does not load that code."""
    from raftnow.collector.main import run

    run(config)


def start() -> "Started":
    """Start a node or a collector. The import is here so that the supervisor catches its errors."""
    from raftnow.firmware.board.start import start

    return start(collect)


# boot.py, which shares these globals, sets `safe_mode` if the board must stay at the REPL.
if not globals().get("safe_mode"):
    from raftnow.firmware.board import supervisor

    supervisor.run(start)
