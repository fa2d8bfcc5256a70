"""A real SIGINT, while the real threads of `raftnow flash` have stopped all nodes."""

import subprocess
import sys

import pytest

from tests.rigs.virtual.cluster import VirtualCluster
from tests.support.harness.waiting import REAL_WAIT_S

pytestmark = [pytest.mark.slow, pytest.mark.real_time, pytest.mark.needs("virtual boards")]

# Runs `raftnow`, and sends it SIGINT when the threads of both boards have reached `function`.
INTERRUPTED = """
import os, runpy, signal, threading
from raftnow.tools.flasher.hardware import provision

both = threading.Barrier(2, action=lambda: os.kill(os.getpid(), signal.SIGINT))

def interrupt(*arguments, real=provision.{function}):
    both.wait()
    return real(*arguments)

provision.{function} = interrupt
runpy.run_module("raftnow", run_name="__main__")
"""


# The first function is a part of probing, and the second writes the files.
@pytest.mark.parametrize("function", ["app_on", "provision"])
def test_nodes_run_again_after_ctrl_c(function):
    # The boards get a setting that their file lacks, so that there is something to write.
    with VirtualCluster(f"ctrl-c-{function}", 2, settings={"name": "old"}, real_time=True) as demo:
        boards = demo.boards
        names = demo.board(1), demo.board(2)
        for name in names:
            boards.wait_for(name, ", up", REAL_WAIT_S)
        program = sys.executable, "-c", INTERRUPTED.format(function=function)
        ports = [f"--port={boards.port(name)}" for name in names]

        done = subprocess.run(
            [*program, "flash", "--yes", "--cluster", demo.cluster.path, *ports],
            capture_output=True,
            text=True,
        )

        assert done.returncode == 130, done.stderr
        for name in names:
            stopped_at = boards.log(name).read_bytes().rindex(b"soft reboot")
            boards.wait_for(name, ", up", REAL_WAIT_S, start=stopped_at)
        assert "interrupted" in done.stderr
