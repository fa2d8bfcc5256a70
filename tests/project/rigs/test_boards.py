"""The shell of `make boards`. tests/host_ui/viewer/test_real_boards.py flashes its boards."""

import os
import subprocess
import sys

import pytest

from raftnow.host_ui.client.config.cluster_config import ClusterConfig
from raftnow.tools.build import ROOT
from tests.rigs.blank import shell
from tests.rigs.blank.boards import BlankBoards

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards")]

REFUSED = "this shell has only virtual boards"
LIST_PORTS = "from raftnow.host_ui.client.usb import ports; print(len(ports.find()))"


@pytest.fixture
def owners_file(tmp_path):
    """Return the file of a cluster of real boards, in the folder where commands are typed."""
    path = tmp_path / "home" / "cluster.toml"
    path.parent.mkdir()
    ClusterConfig.create("real", [1, 2, 3]).save(path)
    return path


@pytest.fixture
def type_in_shell(tmp_path, owners_file):
    """Yield a function that runs a command as the shell would, and returns its output."""

    def run(*words):
        done = subprocess.run(
            words,
            cwd=owners_file.parent,
            env=shell.environment(tmp_path / "boards"),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
        )
        return " ".join((done.stdout + done.stderr).split())

    with BlankBoards(tmp_path / "boards", 3):
        yield run


def test_the_spare_board_is_plugged_in_once_there_is_a_cluster(type_in_shell, tmp_path):
    assert type_in_shell("python", "-c", LIST_PORTS) == "3"

    (tmp_path / "boards" / "cluster.toml").touch()
    assert type_in_shell("python", "-c", LIST_PORTS) == "4"


def test_the_owners_cluster_file_is_out_of_reach(type_in_shell, owners_file):
    before = owners_file.read_bytes()

    assert "real" not in type_in_shell("raftnow", "status").split()
    assert REFUSED in type_in_shell("raftnow", "status", "--cluster", "cluster.toml")
    assert REFUSED in type_in_shell("raftnow", "flash", "--all", "--yes", "--cluster", owners_file)
    assert REFUSED in type_in_shell("python", "-c", "import os; os.remove('cluster.toml')")

    assert owners_file.read_bytes() == before
    assert os.listdir(owners_file.parent) == ["cluster.toml"]


def test_real_serial_ports_are_out_of_reach(type_in_shell, tmp_path):
    """The refusal comes before the port is opened, so the port need not exist."""
    by_id = tmp_path / "usb-Silicon_Labs"
    by_id.symlink_to("/dev/ttyUSB99")

    assert REFUSED in type_in_shell("esptool", "--port", "/dev/ttyACM99", "erase-flash")
    assert REFUSED in type_in_shell("esptool", "--port", by_id, "erase-flash")


def test_real_collectors_are_out_of_reach(type_in_shell):
    # The first address is reserved for documentation.
    for address in "192.0.2.1", "255.255.255.255":
        send = f"from socket import *; socket(type=SOCK_DGRAM).sendto(b'', ({address!r}, 9))"
        assert REFUSED in type_in_shell("python", "-c", send)


def test_a_command_that_cannot_be_redirected_does_not_run(type_in_shell, tmp_path):
    (tmp_path / "boards" / "spare" / "port").unlink()

    output = type_in_shell("python", "-c", "print('running')")

    assert output.startswith("cannot use the virtual boards")
    assert "running" not in output


@pytest.mark.needs("bash")
def test_the_shell_says_what_to_type_and_what_is_pretended_and_leaves_nothing_behind():
    command = [sys.executable, "-m", "tests.rigs", "boards"]
    typed = "echo $VIRTUAL_BOARDS"

    output = subprocess.check_output(command, cwd=ROOT, input=typed, text=True)

    assert output.index("make flash") < output.index("make collector") < output.index("make viewer")
    assert "no chip executes it" in output
    assert not os.path.exists(output.splitlines()[-1])


@pytest.mark.needs("make")
def test_make_flash_suggests_the_virtual_boards_only_if_there_is_no_board(type_in_shell, tmp_path):
    failing_flash = (
        "make",
        "-C",
        ROOT,
        "--old-file=build/venv/flash.installed",
        "flash",
        "RAFTNOW=false",
    )
    assert "make boards" not in type_in_shell(*failing_flash)

    for name in "board1", "board2", "board3":
        (tmp_path / "boards" / name / "port").unlink()
    output = type_in_shell(*failing_flash)
    assert "make boards" in output
    assert "Error 1" in output
