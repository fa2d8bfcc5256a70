"""The steps that the welcome suggests, and a tour that plays and checks them."""

import subprocess
import sys
import time
from typing import NamedTuple

from raftnow.client.errors import UserError
from raftnow.client.paths import ROOT
from raftnow.client.text.printing import echo
from raftnow.tools.admin.status import DEGRADED, EXIT_CODES, HEALTHY
from tests.rigs.blank.boards import BlankBoards
from tests.rigs.blank.redirect import SPARE

NODES_MIN = 3  # Fewer cannot elect a new leader.
_LAMP_PIN = 2
_WAIT_S = 30  # on the boards' clock
_POLL_S = 0.1


class Step(NamedTuple):
    """A command to type, and what must hold afterwards."""

    command: str
    purpose: str
    asks: bool = False  # for confirmation
    needs_screen: bool = False
    health: str = ""  # what 'raftnow status' must come to report
    lamps: str = ""  # "on" or "off", on all nodes that have power
    prints: str = ""  # a line of its output


STEPS = (
    Step("make flash APP=examples/lamp.py", "make a cluster that runs the lamp app", asks=True),
    Step("make collector", "make the spare board a collector", asks=True),
    Step("make viewer &", "watch the nodes in a window", needs_screen=True),
    Step("seq 0 4 | xargs -IK raftnow set K 0", "add five integers"),
    Step("raftnow set 1 34 --node 2", "set the one at index 1, through node 2"),
    Step("raftnow get 1 --node 3", "read it from node 3", prints="34"),
    Step("boards press 1", "press the button of node 1", lamps="on"),
    Step("boards", f"list the boards: each lamp, at pin {_LAMP_PIN}, is on"),
    Step("boards unplug leader", "pull the leader's plug"),
    Step("raftnow status", "see that another node leads", health=DEGRADED),
    Step("raftnow set lamp false", "switch the lamps off: writes still work", lamps="off"),
    Step("boards plug", "put the plug back"),
    Step("boards press leader", "switch the lamps on, the old leader's too", lamps="on"),
    Step("raftnow status", "see that all nodes are back", health=HEALTHY),
)


class TourError(UserError):
    """A step has not done what the welcome promises."""


def play(boards: BlankBoards, environment: dict[str, str], steps: tuple[Step, ...] = STEPS) -> None:
    """Run the steps that need no screen, and show each command with its output.

    Raises:
        TourError: A command has failed, or its output or the lamps are wrong.
    """
    for number, step in enumerate((step for step in steps if not step.needs_screen), 1):
        echo(f"\n{number}. {step.purpose[0].upper()}{step.purpose[1:]}.")
        command = f"{step.command} ARGS=--yes" if step.asks else step.command
        wanted_code = EXIT_CODES[step.health] if step.health else 0
        deadline_s = boards.now_s() + _WAIT_S
        while (code := _run(command, environment, step.prints)) != wanted_code:
            # On a busy computer, the status may be taken before the nodes have settled.
            if not step.health or boards.now_s() > deadline_s:
                raise TourError(f"'{command}' has exited with {code} instead of {wanted_code}")
        if step.lamps:
            _wait_for_lamps(boards, step.lamps)


def _run(command: str, environment: dict[str, str], prints: str) -> int:
    echo(f"$ {command}", sys.stdout)
    done = subprocess.run(
        command,
        shell=True,
        cwd=ROOT,
        env=environment,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE if prints else None,
        stderr=subprocess.STDOUT,
        text=True,
    )
    if prints:
        echo(done.stdout.strip(), sys.stdout)
        if prints not in done.stdout.splitlines():
            raise TourError(f"'{command}' has not printed {prints}")
    return done.returncode


def _wait_for_lamps(boards: BlankBoards, wanted: str) -> None:
    deadline_s = boards.now_s() + _WAIT_S
    while wrong := [name for name, lamp in _lamps(boards).items() if lamp != wanted]:
        if boards.now_s() > deadline_s:
            raise TourError(f"the lamp is not {wanted} at {', '.join(wrong)}")
        time.sleep(_POLL_S)
    echo(f"checked: the lamp is {wanted} at {', '.join(_lamps(boards))}", sys.stdout)


def _lamps(boards: BlankBoards) -> dict[str, str]:
    """Return {name: "on" or "off"} for the nodes' boards that have power."""
    return {
        board.name: "on" if _LAMP_PIN in board.high_pins else "off"
        for board in boards.states()
        if board.is_plugged_in and board.name != SPARE
    }
