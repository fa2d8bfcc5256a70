"""The command `boards`, which does to virtual boards what hands do to real ones."""

import os
import sys
import time
from pathlib import Path
from typing import Annotated

import typer

from raftnow.client.config import cluster_config
from raftnow.client.config.cluster_config import BoardEntry, ClusterConfig
from raftnow.client.connection.link import Link
from raftnow.client.connection.tasks import complete
from raftnow.client.errors import UserError
from raftnow.client.text.printing import echo
from tests.rigs.blank import control
from tests.rigs.blank.control import BoardState

_LEADER_WAIT_S = 10
_POLL_S = 0.05
_ROW = "{:<9} {:<11} {:<11} {}"
_BOARD = typer.Argument(help="A node's id or name, 'leader', 'collector', or a board's name.")
_BUTTON_PIN = typer.Option(min=0, max=39, help="The button's pin; 0 is BOOT.")

group = typer.Typer(add_completion=False, pretty_exceptions_enable=False)


@group.callback(invoke_without_command=True)
def show(context: typer.Context) -> None:
    """Handle the virtual boards. Without a command, list them with their nodes and high pins."""
    if context.invoked_subcommand:
        return
    echo(_ROW.format("board", "runs", "power", "high pins"))
    for board in _request():
        power = "on" if board.is_plugged_in else "unplugged"
        pins = ", ".join(map(str, board.high_pins))
        echo(_ROW.format(board.name, _role(board) or "-", power, pins or "-"))


@group.command()
def press(board: Annotated[str, _BOARD], pin: Annotated[int, _BUTTON_PIN] = 0) -> None:
    """Press a button, and release it."""
    chosen = _find(board)
    if not chosen.is_plugged_in:
        raise UserError(f"{_label(chosen)} is unplugged: type 'boards plug' first")
    _move_input("press", chosen.name, pin)
    echo(f"pressed the button at pin {pin} of {_label(chosen)}")


@group.command()
def hold(board: Annotated[str, _BOARD], pin: Annotated[int, _BUTTON_PIN] = 0) -> None:
    """Close a button or a switch, until you release it."""
    chosen = _find(board)
    _move_input("set", chosen.name, pin, 1)
    echo(f"holding the button at pin {pin} of {_label(chosen)}")


@group.command()
def release(board: Annotated[str, _BOARD], pin: Annotated[int, _BUTTON_PIN] = 0) -> None:
    """Open a button or a switch again."""
    chosen = _find(board)
    _move_input("set", chosen.name, pin, 0)
    echo(f"released the button at pin {pin} of {_label(chosen)}")


@group.command()
def analog(
    board: Annotated[str, _BOARD],
    value: Annotated[float, typer.Argument(help="From 0 to 1, which is the ADC's full scale.")],
    pin: Annotated[int, typer.Option(min=32, max=39, help="The ADC's pin.")],
) -> None:
    """Set an analog input. It begins at 0.5."""
    if not 0 <= value <= 1:
        raise UserError(f"give a value from 0 to 1, not {value:g}")
    chosen = _find(board)
    _move_input("set", chosen.name, pin, value)
    echo(f"set pin {pin} of {_label(chosen)} to {value:g}")


@group.command()
def unplug(board: Annotated[str, _BOARD]) -> None:
    """Pull a board's USB plug, which cuts its power."""
    chosen = _find(board)
    _request("unplug", chosen.name)
    echo(f"{_label(chosen)} is unplugged")


@group.command()
def plug(board: Annotated[str, _BOARD] = "") -> None:
    """Plug a board in again; by default, all that are unplugged."""
    chosen = [_find(board)] if board else [each for each in _request() if not each.is_plugged_in]
    if not chosen:
        echo("no board is unplugged")
    for each in chosen:
        _request("plug", each.name)
        echo(f"{_label(each)} is plugged in")


@group.command("help")
def show_welcome() -> None:
    """Show the shell's welcome again."""
    from tests.rigs.blank.shell import welcome  # Its imports would slow down every command.

    echo(welcome(nodes=len(_request()) - 1))


def _move_input(*action: str | float) -> None:
    _request(*action)
    while any(each.is_input_moving for each in _request()):
        time.sleep(_POLL_S)


def _request(*action: str | float) -> list[BoardState]:
    return control.request(Path(os.environ["VIRTUAL_BOARDS"]), *action)


def _find(word: str) -> BoardState:
    """Return the board that the user means by `word`."""
    if word == "leader":
        if not cluster_config.PATH.exists():
            raise UserError("there is no cluster yet: type 'make flash' first")
        with Link.to(ClusterConfig.load(cluster_config.PATH)) as link:
            word = str(complete(link.wait_leader(_LEADER_WAIT_S)))
    for board in _request():
        entry = _entry(board)
        if word == board.name or (entry and word in (str(entry.id), _role(board))):
            return board
    raise UserError(f"there is no node or board {word!r}: type 'boards' to list them")


def _entry(board: BoardState) -> BoardEntry | None:
    if not cluster_config.PATH.exists():
        return None
    entries = ClusterConfig.load(cluster_config.PATH).boards
    return next((entry for entry in entries if entry.mac == board.mac), None)


def _role(board: BoardState) -> str:
    """Return the label of the board's node, "collector", or "" if it is in no cluster."""
    entry = _entry(board)
    if entry is None:
        return ""
    return entry.label if entry.role == "node" else entry.role


def _label(board: BoardState) -> str:
    return _role(board) or board.name


if __name__ == "__main__":
    try:
        group(prog_name="boards")
    except UserError as error:
        sys.exit(f"boards: {error}")
