"""The socket of the command `boards`."""

import contextlib
import socket
from pathlib import Path

import pytest

from raftnow.client.errors import UserError
from tests.rigs.blank import control

pytestmark = pytest.mark.needs("linux")


def test_request_fails_although_stopped_boards_have_a_full_queue(tmp_path, monkeypatch):
    monkeypatch.setattr(control, "_ANSWER_S", 0)
    monkeypatch.chdir(tmp_path)  # The path of a socket must be short.
    folder = Path()

    with (
        contextlib.closing(control.ControlServer(folder, {}, list)),
        socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as earlier,
    ):
        with contextlib.suppress(BlockingIOError):
            while True:
                earlier.sendto(b"[]", socket.MSG_DONTWAIT, control._SOCKET)

        with pytest.raises(UserError, match="the virtual boards have stopped"):
            control.request(folder)
