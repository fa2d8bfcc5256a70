"""The socket through which the command `boards` reaches the process that runs the boards."""

import contextlib
import json
import select
import socket
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from raftnow.client.errors import UserError
from tests.rigs.simulated_time.clock import NEVER

_SOCKET = "control"
_DATAGRAM_BYTES = 65536
_ANSWER_S = 10  # of the boards' time


class BoardState(NamedTuple):
    """What one can see of a board without talking to it."""

    name: str
    mac: str  # in hexadecimal, as in the cluster file
    is_plugged_in: bool
    is_input_moving: bool
    high_pins: list[int]


def request(folder: Path, *action: str | float) -> list[BoardState]:
    """Return the states of the boards in `folder`, after an optional action and its arguments."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as client:
        client.bind("")  # Linux chooses an address for the response.
        with contextlib.suppress(BlockingIOError):  # The queue of stopped boards fills up.
            client.sendto(json.dumps(action).encode(), socket.MSG_DONTWAIT, str(folder / _SOCKET))
        if not any(select.select([client], [], [], _ANSWER_S)):
            raise UserError("the virtual boards have stopped: type 'exit', and start them again")
        return [BoardState(*fields) for fields in json.loads(client.recv(_DATAGRAM_BYTES))]


class ControlServer:
    """Answers each `request`. It is a task of the boards' clock, so it acts between their turns."""

    def __init__(
        self,
        folder: Path,
        actions: dict[str, Callable[..., None]],
        states: Callable[[], list[BoardState]],
    ) -> None:
        self._actions = actions
        self._states = states
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self._socket.bind(str(folder / _SOCKET))

    def close(self) -> None:
        self._socket.close()

    def waits_for(self) -> tuple[float, list[socket.socket]]:
        return NEVER, [self._socket]

    def run(self) -> None:
        datagram, client = self._socket.recvfrom(_DATAGRAM_BYTES)
        if action := json.loads(datagram):
            name, *arguments = action
            self._actions[name](*arguments)
        # Ctrl-C may have ended the command.
        with contextlib.suppress(ConnectionRefusedError):
            self._socket.sendto(json.dumps(self._states()).encode(), client)
