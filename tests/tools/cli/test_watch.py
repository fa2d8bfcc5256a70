"""`raftnow watch`, which prints a line for each event."""

import errno
import subprocess
import sys
from unittest.mock import Mock

import pytest

from raftnow.client.connection.link import Link
from raftnow.client.connection.tasks import complete
from raftnow.client.observer.timeline.watch import Watch
from raftnow.client.operations.simulation_control import SimulationControl
from raftnow.client.paths import ROOT
from raftnow.client.text.printing import echo
from raftnow.tools.demo.demo import Demo
from tests.support.cli import output_of
from tests.support.demo_cluster import DemoCluster
from tests.support.harness.waiting import REAL_WAIT_S, wait_until

RAFTNOW = [sys.executable, "-m", "raftnow"]


@pytest.mark.costly
def test_demo_without_a_screen_prints_what_an_app_does(simulated_time, tmp_path):
    app = tmp_path / "app.py"
    app.write_text("async def main(cluster):\n    print('hello \\x1b[2J')\n")

    output = output_of("demo", "--app", app, "--port=0", "--nodes=3", "--seconds=3")

    assert "leads term 1" in output
    assert "all nodes: hello" in output
    assert "\x1b" not in output, "control characters are escaped"


@pytest.mark.costly
def test_member_that_is_off_from_the_start_is_known_by_its_name():
    with DemoCluster(3, names=["a", "b", "shed"]) as cluster:
        cluster.kill(3)
        with Watch(cluster.cluster) as watch:
            model = watch.live.model

            def knows_all_members():
                watch.poll()
                return len(model.nodes) == 3

            wait_until(knows_all_members)

    assert model.label(3) == "shed"


@pytest.mark.slow
def test_closed_pipe_is_not_an_error(tmp_path):
    with Demo(file=tmp_path / "cluster.toml") as demo:
        command = [*RAFTNOW, "watch", "--cluster", demo.cluster.path]
        child = subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        assert child.stdout.readline().endswith(b"\n")

        child.stdout.close()
        # Make the command print another line, now that its output pipe is closed.
        with Link.to(demo.cluster) as link:
            leader = complete(link.wait_leader(REAL_WAIT_S))
            SimulationControl(link).kill(leader)
        with child.stderr:
            assert (child.wait(REAL_WAIT_S), child.stderr.read()) == (0, b"")


def test_closed_pipe_is_recognized_on_windows():
    """There, a write to such a pipe fails with EINVAL (python/cpython#79935)."""
    pipe = Mock(write=Mock(side_effect=OSError(errno.EINVAL, "Invalid argument")))

    with pytest.raises(BrokenPipeError):
        echo("line", pipe)
