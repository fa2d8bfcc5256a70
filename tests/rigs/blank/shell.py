"""The shell of `make boards`, in which blank virtual boards are the only devices on USB."""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

from raftnow.host_ui.client.text.printing import echo
from tests.rigs.blank.boards import BlankBoards

_WELCOME = """\
This shell has {nodes} blank virtual boards on USB. Once you have flashed them, one more is plugged
in for the collector. Type:

  make flash APP=examples/standby.py   make a cluster of the boards
  make collector                       make the last board the bridge; you need not join its Wi-Fi
  make viewer                          watch them
  exit                                 leave, and delete the boards and their cluster file

The other commands work too, such as 'raftnow status', 'raftnow cluster rebuild' and 'mpremote'.
Here, none of them can reach a real board, another computer or your own cluster.toml.

What is pretended: the real esptool writes and verifies the image, but no chip executes it. Each
board runs raftnow's modules on MicroPython's Unix port, with a simulated radio.
"""


def environment(folder: Path) -> dict[str, str]:
    """Return the environment of a shell whose boards are in `folder`."""
    # Otherwise the options of `make boards` would apply to each `make` in the shell.
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("MAKE")}
    return inherited | {
        "VIRTUAL_BOARDS": str(folder.resolve()),
        "VIRTUAL_BOARDS_VENV": sys.prefix,
        "PYTHONPATH": str(Path(__file__).with_name("startup")),
        "PATH": os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]]),
        "PS1": "(virtual boards) $ ",
    }


def run_shell(nodes: int) -> None:
    """Run a shell with `nodes` blank boards and a spare one, until the user leaves it."""
    with tempfile.TemporaryDirectory() as name, BlankBoards(Path(name), nodes, real_time=True):
        echo(_WELCOME.format(nodes=nodes), sys.stdout)
        subprocess.run(["bash", "--norc"], env=environment(Path(name)))
