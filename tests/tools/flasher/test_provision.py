"""Provisioning of a board whose cable may be pulled at any moment."""

import json
import subprocess

import pytest

from raftnow.client.errors import UserError
from raftnow.tools.flasher import BoardError
from raftnow.tools.flasher.hardware.provision import config_of, own_scripts, provision
from raftnow.tools.flasher.installation import CONFIG, compiled_app, start_files
from tests.rigs.unix_port.interpreter import micropython

START_FILES = {"/boot.py": b"begin()", "/main.py": b"start()"}
UNLIMITED = -1


class FakeBoard:
    """A fake SerialBoard with the files `content`, which is unplugged after `steps` changes."""

    port = "cable"

    def __init__(self, content, steps=UNLIMITED):
        self.content = content
        self.steps = steps

    def files(self):
        return list(self.content)

    def holds(self, path, data):
        return self.content[path] == data

    def read(self, path):
        return self.content[path]

    def write(self, path, data):
        self._step()
        self.content[path] = data

    def _step(self):
        """Use up one of the remaining steps. If none is left, fail as with a pulled cable."""
        if self.steps == 0:
            raise BoardError("pulled")
        self.steps -= 1  # UNLIMITED is negative, so it never counts down to 0.


def test_config_is_written_only_after_all_other_files(app_file):
    files = START_FILES | compiled_app(app_file("async def main(cluster):\n    assert cluster\n"))

    # Pull the cable one step later each time, until provisioning succeeds.
    for steps in range(10):
        board = FakeBoard({"/notes.txt": b"mine"}, steps)
        try:
            provision(board, files, {"id": 1})
            break
        except BoardError:
            if CONFIG in board.content:
                assert board.content.keys() >= files.keys()
    # The steps write two start files, the app and the config.
    assert steps == 4
    assert board.content.keys() == {*files, CONFIG, "/notes.txt"}

    board.steps = UNLIMITED
    files_sent = provision(board, files, {"id": 2})
    assert files_sent == 1, "only the config has changed"
    assert json.loads(board.content[CONFIG]) == {"id": 2}


@pytest.mark.needs("virtual boards")
@pytest.mark.real_time
def test_micropython_reads_an_emoji_in_the_config_unchanged():
    board = FakeBoard({})
    provision(board, {}, {"ssid": "Café 🏠"})

    code = f"import json; print(json.loads({board.content[CONFIG]!r})['ssid'])"
    assert subprocess.check_output(micropython("-c", code)).strip() == "Café 🏠".encode()


@pytest.mark.parametrize(
    "config", [{"revision": "1"}, {"revision": None}, {"id": [1]}, {"token_base": "1"}]
)
def test_config_with_a_wrong_type_counts_as_lost(config):
    assert config_of(FakeBoard({CONFIG: json.dumps(config).encode()})) == {}


def test_missing_or_oversized_app_is_rejected(tmp_path):
    path = tmp_path / "lamp.py"
    with pytest.raises(UserError, match="cannot read .*lamp.py: No such file"):
        compiled_app(path)

    path.write_text(f"async def main(cluster):\n    return {'long' * 14000!r}\n")
    with pytest.raises(UserError, match="KB when compiled, and boards accept 52 KB"):
        compiled_app(path)


@pytest.mark.parametrize("line_end", [b"\n", b"\r\n"], ids=["Unix", "Windows"])
def test_next_release_does_not_take_these_start_files_for_a_users_work(monkeypatch, line_end):
    """After a change of boot.py or main.py, add its digest to `_RELEASED_START_FILES`."""
    installed = {path: data.replace(b"\r\n", b"\n") for path, data in start_files().items()}
    board = FakeBoard({path: data.replace(b"\n", line_end) for path, data in installed.items()})
    monkeypatch.setattr(f"{own_scripts.__module__}.start_files", lambda: START_FILES)

    assert own_scripts(board, board.files()) == {}


def test_start_file_with_one_more_line_is_a_users_work():
    edited = start_files()["/boot.py"] + b"import webrepl\n"
    board = FakeBoard(start_files() | {"/boot.py": edited})

    assert own_scripts(board, board.files()) == {"/boot.py": edited}
