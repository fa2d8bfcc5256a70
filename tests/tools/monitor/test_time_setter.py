"""`monitor --set-time` on the demo."""

import time

import pytest

from raftnow.tools.admin.history import clock
from tests.rigs.simulated_time.running_monitor import running_monitor
from tests.support.demo_cluster import DemoCluster

pytestmark = pytest.mark.slow
HOUR_S = 3600


class Host:
    """A computer whose clock is ahead by `error_s`, beside a cluster."""

    def __init__(self, demo, file):
        self.demo = demo
        self.file = file
        self.error_s = 0

    def monitor(self, sets_time=True):
        return running_monitor(self.demo.cluster.path, self.file, sets_time=sets_time)

    def cut_power(self):
        for node in self.demo.nodes.values():
            node.kill(lasts_s=2)

    def cluster_error_s(self):
        """Wait until the monitor has acted. Return how far the cluster is ahead, or None."""
        time.sleep(35)
        unix_ms = self.demo.nodes[2].time_of_day.unix_ms()
        return unix_ms and pytest.approx(unix_ms / 1000 - time.time(), abs=3)


@pytest.fixture
def host(tmp_path, monkeypatch):
    with DemoCluster(3) as demo:
        host = Host(demo, tmp_path / "cluster.db")
        monkeypatch.setattr(clock, "wall_ms", lambda: round(1000 * (time.time() + host.error_s)))
        host.cut_power()
        yield host


@pytest.mark.parametrize("sets_time, error_s", [(True, 0), (False, None)])
def test_cluster_gets_the_time_back_after_a_power_cut_only_if_asked(host, sets_time, error_s):
    with host.monitor(sets_time):
        assert host.cluster_error_s() == error_s
        host.cut_power()
        assert host.cluster_error_s() == error_s


def test_clock_that_is_behind_the_history_is_not_passed_on_until_it_is_corrected(host):
    with host.monitor():
        time.sleep(25)
    host.cut_power()
    host.error_s = -HOUR_S

    with host.monitor() as monitor:
        assert host.cluster_error_s() is None
        assert "clock is behind the history" in str(monitor._say.call_args_list)
        host.error_s = 0
        assert host.cluster_error_s() == 0


def test_jump_of_the_clock_is_passed_on_unless_another_source_has_set_the_time(host):
    with host.monitor():
        assert host.cluster_error_s() == 0
        host.error_s = HOUR_S
        assert host.cluster_error_s() == HOUR_S

        host.demo.world.admin.set_time(round(time.time()) + 500)
        time.sleep(3)
        host.error_s = 2 * HOUR_S
        assert host.cluster_error_s() == 500


def test_clock_that_has_stood_still_does_not_replace_the_right_time(host):
    with host.monitor():
        assert host.cluster_error_s() == 0
    time.sleep(60)
    host.error_s = -60

    with host.monitor():
        assert host.cluster_error_s() == 0


def test_clock_that_was_ahead_is_taken_back(host):
    with host.monitor():
        assert host.cluster_error_s() == 0
        host.error_s = HOUR_S
        assert host.cluster_error_s() == HOUR_S
        host.error_s = 0
        assert host.cluster_error_s() == 0
