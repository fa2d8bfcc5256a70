"""The monitor beside other clients and commands: on virtual boards, by USB and by collector."""

import contextlib
import sqlite3
import time

import pytest

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.connection.link import Link, clock_ms
from raftnow.client.connection.tasks import complete
from raftnow.client.observer.state import observe
from raftnow.client.observer.state.model import Model
from raftnow.client.observer.state.report import UDP, USB
from raftnow.tools.admin.monitor.monitor import STATUS_S
from raftnow.tools.flasher.hardware.usb import SerialUsb
from tests.rigs.blank.boards import BlankBoards
from tests.rigs.blank.redirect import redirect
from tests.rigs.simulated_time import clock
from tests.rigs.simulated_time.running_monitor import running_monitor
from tests.support.cli import output_of
from tests.support.harness.marks import nightly_except
from tests.support.harness.waiting import WAIT_S, wait_until
from tests.support.phone import STARTED, listening_phone
from tests.support.usb_testbed import idle, linked_node, timed_write, usb_testbed
from tests.tools.flasher.fake_host import parallel_map

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards")]


@pytest.fixture
def testbed(tmp_path, via):
    with usb_testbed(3, tmp_path) as testbed:
        testbed.run("flash", "--all", "--yes")
        if via == UDP:
            testbed.add()
            testbed.edit(collector_address="127.0.0.1")
            testbed.run("flash", "--role", "collector", "--yes")
        yield testbed


def column(file, query):
    with contextlib.closing(sqlite3.connect(file)) as sql:
        return [value for (value,) in sql.execute(query)]


def recorded_values(file):
    """Return the values of "key". One that a new span only repeats counts once."""
    values = column(file, "SELECT value FROM changes WHERE key = 'key' ORDER BY at_ms")
    return [int(now) for before, now in zip([None, *values], values, strict=False) if now != before]


@contextlib.contextmanager
def viewer(cluster):
    """Keep a link open that polls, and feeds a model, as the viewer does."""
    model = Model()
    is_open = True

    def watch():
        while is_open:
            idle(link, 0.1)

    with Link.to(cluster, lambda frame: observe.apply_frame(model, frame)) as link:
        thread = clock.Thread(target=watch)
        thread.start()
        try:
            yield model
        finally:
            is_open = False
            thread.join()


@pytest.mark.parametrize("checks", [2, 10])
@pytest.mark.parametrize("via", [USB, UDP])
@pytest.mark.nightly
def test_beside_a_viewer_and_a_script_it_sees_health_and_causes_no_election(
    testbed, tmp_path, via, checks
):
    if via == UDP:
        testbed.unplug(1, 2, 3, 4, keeps_power=True)
    file = tmp_path / "cluster.db"
    reports = {}
    written = []

    with viewer(testbed.cluster) as model, testbed.link() as script:
        complete(script.wait_leader(WAIT_S))
        leadership, boots = script.client.leader, testbed.boots()
        with running_monitor(testbed.file, file) as monitor:
            idle(script, 5)
            end_s = time.monotonic() + 2 * checks * STATUS_S
            while len(reports) < checks and time.monotonic() < end_s:
                written.append(len(written))
                timed_write(script, written[-1])
                idle(script, 1)
                if checked := monitor.current_status():
                    reports[checked.steady_ms] = checked.report
            idle(script, 2)

        assert bool(linked_node(script)) == (via == USB)
        assert script.client.leader == leadership
        assert model.newest_store().values == {"key": written[-1]}
    verdicts = [(report["state"], report["problems"]) for report in reports.values()]
    assert verdicts == [("healthy", [])] * checks
    assert testbed.boots() == boots
    assert recorded_values(file) == written
    assert len(column(file, "SELECT at_ms FROM spans")) == 1


def assert_monitor_outlives(command, cluster_file):
    """A write before `command()` and one after it are recorded, and the verdict is healthy."""
    file = cluster_file.with_suffix(".db")

    def write(value):
        with Link.to(ClusterConfig.load(cluster_file)) as link:
            timed_write(link, value)
        wait_until(lambda: monitor.current_values() == {"key": value}, 2 * STATUS_S)

    with running_monitor(cluster_file, file) as monitor:
        write(1)

        command()

        write(2)
        ended_ms = clock_ms()
        wait_until(lambda: monitor.current_status().steady_ms > ended_ms + 5000, 2 * STATUS_S)
        assert monitor.current_status().report["state"] == "healthy"
    assert recorded_values(file) == [1, 2]


@pytest.mark.parametrize("via", nightly_except([USB], [USB, UDP]))
def test_it_outlives_an_update(testbed, via, monkeypatch):
    monkeypatch.setattr("raftnow.tools.admin.monitor.monitor.STATUS_S", 5)

    def update():
        assert testbed.run("update", "--all").count("is back, and has caught up") == 3

    assert_monitor_outlives(update, testbed.file)


@pytest.mark.nightly
@pytest.mark.needs("images")
@pytest.mark.parametrize("via", [USB, UDP])
def test_it_outlives_a_rebuild(tmp_path, monkeypatch, via):
    """A rebuild writes whole images, so these boards have a bootloader."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(SerialUsb, "map", staticmethod(parallel_map))
    file = tmp_path / "cluster.toml"

    def rebuild():
        old_id = ClusterConfig.load(file).cluster_id
        output_of("cluster", "rebuild", "--yes")
        assert ClusterConfig.load(file).cluster_id != old_id

    with BlankBoards(tmp_path, 3):
        redirect(tmp_path, monkeypatch.setattr)
        output_of("flash", "--yes", "--all")
        if via == UDP:
            redirect(tmp_path, monkeypatch.setattr)
            output_of("flash", "--yes", "--role", "collector")

        assert_monitor_outlives(rebuild, file)


FAILING_APP = """
import asyncio
async def main(cluster):
    while await cluster.get("key", 0, stale=True) != cluster.node.id:
        await asyncio.sleep(0.5)
    raise TypeError("the password is tulip")
"""


@pytest.mark.parametrize("via", [USB, UDP])
@pytest.mark.nightly
def test_owner_is_told_of_faults_but_not_of_a_push_or_an_update(testbed, tmp_path, via):
    (tmp_path / "app.py").write_text(FAILING_APP)
    with (
        listening_phone() as phone,
        running_monitor(testbed.file, tmp_path / "cluster.db", new_messages=phone.messages()),
    ):
        phone.wait_for(STARTED, 30)
        testbed.run("app", "push", tmp_path / "app.py")
        testbed.run("update", "--all")
        time.sleep(130)
        assert len(phone.lines) == 1

        with testbed.link() as link:
            timed_write(link, 2)
            assert "app.py line 6: TypeError" in phone.wait_for("failed on node 2", 15)
            timed_write(link, 0)
        testbed.unplug(3)
        phone.wait_for("node 3 is unreachable", 90)
        testbed.unplug(2)
        phone.wait_for("no leader", 180)

    assert "tulip" not in str(phone.lines)
