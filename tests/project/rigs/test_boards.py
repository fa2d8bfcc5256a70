"""The shell of `make boards`, its command `boards`, and its tour."""

import contextlib
import os
import pty
import re
import shutil
import socket
import subprocess
import sys
import threading

import pytest

from raftnow.client.config.cluster_config import PATH, ClusterConfig
from raftnow.client.paths import ROOT
from raftnow.collector.protocol import PORT
from raftnow.tools import build
from tests.rigs.blank import shell, tour
from tests.rigs.blank.boards import BlankBoards
from tests.rigs.blank.redirect import UDP_PORT_FILE, redirect
from tests.rigs.simulated_time import clock
from tests.rigs.virtual.cluster import VirtualCluster
from tests.support.cli import output_of

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards")]

MAKE_BOARDS = [sys.executable, "-m", "tests.rigs", "boards"]
REFUSED = "this shell has only virtual boards"
LIST_PORTS = "from raftnow.client.usb import ports; print(len(ports.find()))"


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
    (tmp_path / "boards" / UDP_PORT_FILE).unlink()

    output = type_in_shell("python", "-c", "print('running')")

    assert output.startswith("cannot use the virtual boards")
    assert "running" not in output


@pytest.mark.needs("bash")
def test_the_shell_says_what_to_type_and_what_is_pretended_and_leaves_nothing_behind():
    typed = "echo $VIRTUAL_BOARDS"
    with_screen = os.environ | {"DISPLAY": ":0"}

    output = subprocess.check_output(MAKE_BOARDS, cwd=ROOT, env=with_screen, input=typed, text=True)

    assert output.index("make flash") < output.index("make collector") < output.index("make viewer")
    assert "no chip executes it" in output
    assert not os.path.exists(output.splitlines()[-1])


@pytest.mark.needs("bash")
def test_the_welcome_fits_a_small_terminal_and_help_shows_it_again(monkeypatch):
    monkeypatch.setenv("DISPLAY", ":0")
    lines = shell.welcome(3).splitlines()

    output = subprocess.check_output(MAKE_BOARDS, cwd=ROOT, input="boards help", text=True)

    assert output.splitlines() == 2 * lines
    assert len(lines) < 24
    assert max(map(len, lines)) <= 80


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


@pytest.mark.needs("bash")
def test_an_unplugged_board_has_no_port_and_no_button_until_it_is_plugged_in():
    typed = f"""
        exec 2>&1
        boards unplug board2
        python -c '{LIST_PORTS}'
        boards press board2
        boards plug
        python -c '{LIST_PORTS}'
        boards unplug 7
    """

    done = subprocess.run(MAKE_BOARDS, cwd=ROOT, input=typed, stdout=subprocess.PIPE, text=True)

    assert done.returncode == 1  # that of the last command
    assert done.stdout.splitlines()[-6:] == [
        "board2 is unplugged",
        "2",
        "boards: board2 is unplugged: type 'boards plug' first",
        "board2 is plugged in",
        "3",
        "boards: there is no node or board '7': type 'boards' to list them",
    ]


@pytest.mark.needs("bash")
def test_the_shell_leaves_the_users_history_alone(tmp_path):
    history = tmp_path / ".bash_history"
    history.write_text("ls\n" * 2000)
    environment = shell.environment(tmp_path) | {"HOME": str(tmp_path)}

    subprocess.run(["bash", "--norc", "-i"], env=environment, input=b"true", start_new_session=True)

    assert history.read_text().count("\n") == 2000


@pytest.mark.parametrize(("open_ends", "has_input"), [(pty.openpty, True), (os.pipe, False)])
def test_a_silent_terminal_gets_the_shell_and_a_silent_pipe_the_tour(
    open_ends, has_input, monkeypatch, simulated_time
):
    reader, writer = open_ends()
    with open(reader) as stdin, open(writer, "w"):
        monkeypatch.setattr(sys, "stdin", stdin)

        assert shell.has_input() == has_input


@pytest.mark.nightly  # It runs in real time, so an overloaded computer can fail it.
@pytest.mark.needs("images", "make", "executable files")
def test_the_tour_flashes_the_boards_and_survives_a_failover_beside_a_demo(tmp_path):
    # This make never installs into the venv, which other tests are using.
    make = tmp_path / "make"
    make.write_text(f'#!/bin/sh\nexec {shutil.which("make")} -o build/venv/flash.installed "$@"\n')
    make.chmod(0o755)
    environment = os.environ | {"PATH": f"{tmp_path}:{os.environ['PATH']}"}

    with socket.socket(type=socket.SOCK_DGRAM) as demo:
        with contextlib.suppress(OSError):  # A real demo has the port.
            demo.bind(("127.0.0.1", PORT))
        done = subprocess.run(
            MAKE_BOARDS, cwd=ROOT, env=environment, input="", capture_output=True, text=True
        )

    assert done.returncode == 0, done.stdout + done.stderr
    output = " ".join(done.stdout.split())
    assert "seen through the collector" in output
    assert "node 3 on 2" in output
    assert "2 of 3 voters reachable" in output
    # The loss of a follower gives the same exit codes, but no election.
    assert int(re.findall(r"leads, term (\d+)", output)[-1]) > 1


@pytest.mark.needs("images")
def test_an_update_by_radio_runs_the_edited_firmware_and_a_faulty_one_returns(
    tmp_path, monkeypatch
):
    monkeypatch.chdir(tmp_path)
    sources = build._sources(ROOT)
    start = "/raftnow/firmware/board/start.py"
    monkeypatch.setattr(build, "_sources", lambda root: dict(sources))
    monkeypatch.setattr(build, "firmware_digest", build.firmware_digest.__wrapped__)

    with BlankBoards(tmp_path, 1) as boards:
        redirect(tmp_path, monkeypatch.setattr)
        # A module that is imported now would keep the redirected path after this test.
        monkeypatch.setattr("raftnow.client.config.cluster_config.PATH", PATH)
        output_of("flash", "--yes", "--all")
        output_of("set", "motto", "carry on")

        sources[start] += b"print('edited')\n"
        assert "node 1: confirmed" in output_of("update", "--radio")
        assert "edited" in boards.log("board1").read_text(errors="replace")

        good = build.firmware_digest()
        sources[start] += b"1 // 0\n"
        assert "confirmed" not in output_of("update", "--radio", code=1)

        assert output_of("get", "motto") == "carry on\n"
        assert f"firmware {good} on" in output_of("status")


class Throttle:
    """Makes the boards' clock `factor` times slower, as a busy computer does, but without load."""

    def __init__(self, monkeypatch):
        self.factor = 1
        self._real_ns = clock._real_time.monotonic_ns
        self._real_select = clock._real_select
        self._read_ns = self._shown_ns = self._real_ns()
        monkeypatch.setattr(clock._real_time, "monotonic_ns", self._monotonic_ns)
        monkeypatch.setattr(clock, "_real_select", self._select)

    def _monotonic_ns(self):
        if threading.current_thread().name != "clock":
            return self._real_ns()
        now_ns = self._real_ns()
        self._shown_ns += (now_ns - self._read_ns) // self.factor
        self._read_ns = now_ns
        return self._shown_ns

    def _select(self, readers, writers, errors, seconds=None):
        if seconds and threading.current_thread().name == "clock":
            seconds *= self.factor
        return self._real_select(readers, writers, errors, seconds)


def run_on(boards, command):
    environment = shell.environment(boards.directory)
    options = {"stdin": subprocess.DEVNULL, "capture_output": True, "text": True}
    return subprocess.run(command.split(), env=environment, timeout=1800, **options)


@pytest.mark.nightly
@pytest.mark.needs("images")
def test_slow_boards_are_healthy_and_stopped_boards_give_an_error(monkeypatch):
    throttle = Throttle(monkeypatch)
    with shell._running_boards(3) as boards:
        assert run_on(boards, "raftnow flash --all --yes").returncode == 0

        throttle.factor = 16
        slow = run_on(boards, "raftnow status")
        with boards._lock:  # That stops their clock.
            stopped = [run_on(boards, command) for command in ("raftnow status", "boards")]

    assert slow.stdout.startswith("healthy: "), slow.stdout + slow.stderr
    assert [done.returncode for done in stopped] == [1, 1]
    assert "Traceback" not in stopped[0].stderr
    assert "the virtual boards have stopped" in stopped[1].stderr


def test_names_instead_of_a_number_of_boards_get_advice():
    done = subprocess.run([*MAKE_BOARDS, "--nodes=hall,shed"], cwd=ROOT, capture_output=True)

    assert done.returncode == 1
    assert b"raftnow flash --name NAME" in done.stderr


@pytest.mark.parametrize(
    ("step", "error"),
    [
        (tour.Step("raftnow status", "find no cluster"), "exited with 1 instead of 0"),
        (tour.Step("python -V", "read nothing", prints="34"), "has not printed 34"),
        (tour.Step("python -V", "switch nothing", lamps="on"), "the lamp is not on at board1"),
    ],
)
def test_the_tour_fails_if_a_step_has_the_wrong_result(tmp_path, step, error):
    with BlankBoards(tmp_path, 1) as boards, pytest.raises(tour.TourError, match=error):
        tour.play(boards, shell.environment(tmp_path), (step,))


def test_the_tutorial_has_the_steps_of_the_welcome():
    page = (ROOT / "docs/tutorial/getting-started.md").read_text()

    commands = "".join(re.findall(r"```sh\n(.*?)```", page, re.S))

    assert "\n".join(["make boards", *(step.command for step in tour.STEPS)]) in commands


def test_app_finds_an_esp32():
    app = (
        "import esp, sys\n"
        "from sys import *\n"
        "async def main(cluster):\n"
        "    esp.osdebug(None)\n"
        "    print('found', sys.platform, platform, esp.flash_size(), 'end')\n"
        "    esp.flash_read(0, 4)\n"
    )
    with VirtualCluster("test-esp", 1, app=app) as cluster:
        cluster.boards.wait_for("node1", "a limit of virtual boards")

        assert "found esp32 esp32 4194304 end" in cluster.console(1)
