"""The shell of `make boards`, in which blank virtual boards are the only devices on USB."""

import contextlib
import fcntl
import os
import select
import subprocess
import sys
import tempfile
import termios
from collections.abc import Iterator
from pathlib import Path

from raftnow.client.errors import UserError
from raftnow.client.paths import ROOT
from raftnow.client.text.printing import echo
from raftnow.raft.wire.configuration import NODES_MAX
from raftnow.tools.cli.common import has_screen, progress
from tests.rigs.blank import tour
from tests.rigs.blank.boards import BlankBoards

_HERE = Path(__file__).parent
# SSH and CI jobs may leave a pipe open as standard input, and never write to it.
_FIRST_COMMAND_S = 3

_WELCOME = """\
This shell has {nodes} blank virtual boards on USB, and later a spare one. Type:

{steps}

'boards help' shows this again, and 'boards --help' what else your hands can do.
Commands here cannot reach your real boards, but an app can use your network.
{pretended}"""
_EXIT = tour.Step("exit", "delete the boards and their cluster file")
_TOUR = """\
There is no terminal, so this is a tour of {nodes} blank virtual boards and a spare one.
To type the commands yourself, run 'make boards' in a terminal.
"""
_PRETENDED = """\
What is pretended: the real esptool writes the image, but no chip executes it.
Each board runs raftnow on MicroPython's Unix port, with a simulated radio."""


def parse_count(nodes: str) -> int:
    """Return the number of boards that the option NODES asks for. Raises UserError."""
    if not (nodes.isdecimal() and 1 <= int(nodes) <= NODES_MAX):
        raise UserError(
            f"give NODES a number from 1 to {NODES_MAX}. Blank boards have no names: in the shell,"
            " run 'make flash', and then 'raftnow flash --name NAME --port PORT' for each"
        )
    return int(nodes)


def welcome(nodes: int) -> str:
    """Return the shell's first screen. With the prompt, it fits a terminal of 80 by 24."""
    steps = [step for step in (*tour.STEPS, _EXIT) if has_screen() or not step.needs_screen]
    lines = "\n".join(f"  {step.command:<31}  {step.purpose}" for step in steps)
    return _WELCOME.format(nodes=nodes, steps=lines, pretended=_PRETENDED)


def environment(folder: Path) -> dict[str, str]:
    """Return the environment of a shell whose boards are in `folder`."""
    # Otherwise the options of `make boards` would apply to each `make` in the shell.
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("MAKE")}
    programs = _HERE / "bin", Path(sys.executable).parent
    return inherited | {
        "VIRTUAL_BOARDS": str(folder.resolve()),
        "VIRTUAL_BOARDS_VENV": sys.prefix,
        "PYTHONPATH": os.pathsep.join([str(_HERE / "startup"), str(ROOT)]),
        "PATH": os.pathsep.join([*map(str, programs), os.environ["PATH"]]),
        "PS1": "(virtual boards) $ ",
        # Without the user's .bashrc, bash would cut their history file to 500 lines.
        "HISTFILE": "",
    }


def has_input() -> bool:
    """Return whether standard input is a terminal or holds commands, without consuming any."""
    if sys.stdin is None:
        return False
    if sys.stdin.isatty():
        return True
    select.select([sys.stdin], [], [], _FIRST_COMMAND_S)
    try:
        unread = fcntl.ioctl(sys.stdin, termios.FIONREAD, bytes(4))
    except OSError:  # /dev/null
        return False
    return int.from_bytes(unread, sys.byteorder) > 0


def run_shell(nodes: int) -> int:
    """Run a shell with `nodes` blank boards and a spare one, until the user leaves it.

    Return the exit code of the last piped command, or 0 at a terminal.
    """
    with _running_boards(nodes) as boards:
        echo(welcome(nodes), sys.stdout)
        code = subprocess.call(["bash", "--norc"], env=environment(boards.directory))
    return 0 if sys.stdin.isatty() else code


def run_tour(nodes: int) -> None:
    """Play the steps of the shell's welcome. Raises TourError if one fails."""
    if nodes < tour.NODES_MIN:
        raise tour.TourError(f"a failover needs more nodes: pass NODES={tour.NODES_MIN}")
    with _running_boards(nodes) as boards:
        echo(_TOUR.format(nodes=nodes))
        echo(_PRETENDED)
        tour.play(boards, environment(boards.directory))
    echo("\nThe tour has passed: the cluster has survived the loss of its leader.")


@contextlib.contextmanager
def _running_boards(nodes: int) -> Iterator[BlankBoards]:
    with (
        tempfile.TemporaryDirectory() as folder,
        BlankBoards(Path(folder), nodes, real_time=True) as boards,
    ):
        boards.serve(warn=progress)
        yield boards
