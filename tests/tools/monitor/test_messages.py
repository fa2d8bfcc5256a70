"""The whole monitor on the demo: what reaches the owner's phone, and when."""

import errno
import logging
import sqlite3
import time
from dataclasses import replace
from unittest.mock import Mock

import pytest

from raftnow.client.status.app_status import AppStatus
from raftnow.firmware.node.admin import REQUESTED
from raftnow.firmware.store.kvstore import delete_command, set_command
from raftnow.tools.admin.history.database import Writer
from raftnow.tools.admin.monitor.messages import wording
from raftnow.tools.admin.monitor.messages.condition import NODE
from raftnow.tools.cli import monitor as command
from tests.rigs.simulated_time.running_monitor import running_monitor
from tests.support.app_worlds import push
from tests.support.cli import output_of
from tests.support.demo_cluster import DemoCluster
from tests.support.phone import STARTED, listening_phone

pytestmark = pytest.mark.real_time  # The phone has a thread. The demo keeps simulated time.
APP = """
import asyncio
async def main(cluster):
    await cluster.set("started", True)
    if cluster.node.name == "bed":
        while not await cluster.get("fail", False):
            await asyncio.sleep(0.5)
        await cluster.delete("fail")
        raise TypeError("the password is tulip")
    await asyncio.sleep(cluster.node.name == "pump_b" and 3)
    async with cluster.lock("pump"):
        await asyncio.Event().wait()
"""


@pytest.fixture
def phone():
    with listening_phone() as phone:
        yield phone


@pytest.fixture
def demo(phone, tmp_path):
    """A running cluster, and a monitor whose first message has arrived."""
    demo = DemoCluster(3, names=["pump_a", "pump_b", "bed"])
    demo.world.own_app = {"app": APP.encode()}
    messages = phone.messages(watched=["alert/*"], expected=["soil/*"])
    with demo, running_monitor(demo.cluster.path, tmp_path / "h.db", new_messages=messages):
        assert phone.wait_for(STARTED, 15) == f"{STARTED}. All is well. 3 of 3 nodes"
        time.sleep(5)
        yield demo


@pytest.mark.slow
def test_dead_board_is_told_with_the_new_holder_of_its_lock_and_so_is_its_return(demo, phone):
    demo.kill(1)
    phone.wait_for("unreachable", 90)
    time.sleep(100)
    demo.revive(1)
    phone.wait_for("is back", 20)
    phone.wait_for("restarted", 150)

    assert phone.lines[1:] == [
        'garden: pump_a is unreachable. pump_b has the lock "pump"',
        "garden: pump_a is back after 3 minutes",
        "garden: pump_a has restarted",
    ]


@pytest.mark.costly
def test_crash_that_heals_is_told_with_its_line_and_without_its_text(demo, phone):
    demo.world.propose(1, set_command("fail", True))

    assert phone.wait_for("app", 15) == "garden: the app failed on bed: app.py line 9: TypeError"
    if len(phone.lines) < 3:
        phone.wait_for("app", 120)
    assert phone.lines[2].startswith("garden: the app works again on bed after ")


@pytest.mark.slow
def test_loss_of_the_majority_is_told_with_the_dead_boards_and_so_is_its_end(demo, phone):
    demo.kill(2, 3)
    phone.wait_for("no leader", 180)
    demo.revive(2)
    phone.wait_for("the cluster has a leader again", 180)

    assert phone.lines[1:3] == ["garden: pump_b is unreachable", "garden: bed is unreachable"]
    assert not [line for line in phone.lines if "pump_a is" in line or "monitor gets" in line]


@pytest.mark.slow
def test_node_that_is_later_allowed_to_sleep_is_no_fault(demo, phone):
    demo.kill(3)
    phone.wait_for("bed is unreachable", 90)
    *others, bed = demo.cluster.boards
    boards = [*others, replace(bed, vote=False, may_be_offline=True)]
    replace(demo.cluster, boards=boards).save(demo.cluster.path)

    phone.wait_for("bed is allowed to be offline", 40)


@pytest.mark.slow
def test_crash_of_a_node_that_may_sleep_is_over_once_it_is_offline(demo, phone):
    *others, bed = demo.cluster.boards
    boards = [*others, replace(bed, vote=False, may_be_offline=True)]
    replace(demo.cluster, boards=boards).save(demo.cluster.path)
    time.sleep(30)
    demo.world.propose(1, set_command("fail", True))
    phone.wait_for("the app failed on bed", 15)

    demo.kill(3)

    assert phone.wait_for("bed is offline again", 15)


@pytest.mark.slow
def test_election_requested_restart_and_good_push_send_nothing(demo, phone):
    demo.world.links.partition([[1], [2, 3]])
    time.sleep(10)
    demo.world.links.heal()
    demo.nodes[2].reset(REQUESTED)
    time.sleep(10)
    push(demo.world, "app", APP + "# new")
    time.sleep(180)

    assert len(phone.lines) == 1


@pytest.mark.slow
def test_brief_power_cut_of_all_boards_is_one_line(demo, phone):
    demo.kill(1, 2, 3)
    time.sleep(20)
    for node in 1, 2, 3:
        demo.revive(node)
        time.sleep(3)
    time.sleep(200)

    assert [line.partition(": ")[2] for line in phone.lines[1:]] == ["all 3 nodes have restarted"]


@pytest.mark.slow
def test_next_monitor_reports_what_is_still_wrong_and_what_it_has_missed(phone, tmp_path):
    demo = DemoCluster(3, names=["pump_a", "pump_b", "bed"])
    demo.world.own_app = {"app": APP.encode()}
    messages = phone.messages(watched=["alert/*"])
    with demo:
        with running_monitor(demo.cluster.path, tmp_path / "h.db", new_messages=messages):
            demo.world.propose(1, set_command("alert/tank", "dry"))
            demo.kill(2)
            phone.wait_for(STARTED, 40)
        demo.world.propose(1, set_command("fail", True))
        time.sleep(125)
        with running_monitor(demo.cluster.path, tmp_path / "h.db", new_messages=messages):
            report = phone.wait_for(STARTED, 40)

    assert report == (
        f'{STARTED}, after 2 minutes. Still wrong: pump_b is unreachable; alert/tank = "dry".'
        " 2 of 3 nodes; since the last report: no known restart, at least 1 crash"
    )
    assert "garden: bed has logged a crash" in phone.lines


@pytest.mark.slow
def test_watched_text_arrives_as_text_and_an_expected_key_is_missed(demo, phone):
    text = "<b>dry</b> *50 %* {app_id} ü"
    for key, value in ("alert/tank", text), ("soil/bed", 41), ("secret", 42):
        demo.world.propose(1, set_command(key, value))
    phone.wait_for("alert", 10)
    demo.world.propose(1, delete_command("soil/bed"))
    phone.wait_for("soil", 70)
    demo.world.propose(1, set_command("soil/bed", 43))
    phone.wait_for("soil", 10)

    assert phone.lines[1:3] == [f'garden: alert/tank = "{text}"', "garden: soil/bed is gone"]
    assert phone.lines[3].startswith("garden: soil/bed is back after a minute")


@pytest.mark.slow
def test_full_disk_silences_nothing_and_is_told(demo, phone, monkeypatch):
    def commit(_):
        raise sqlite3.OperationalError("database or disk is full")

    with monkeypatch.context() as patch:
        patch.setattr(Writer, "commit", commit)
        demo.kill(3)
        phone.wait_for("bed is unreachable", 90)
        phone.wait_for("the monitor cannot write its history: database or disk is full", 90)
    phone.wait_for("over", 90)

    assert len(phone.lines) == 4


@pytest.mark.slow
def test_messages_wait_for_the_service_and_keep_their_dates(demo, phone, caplog):
    caplog.set_level(logging.DEBUG)
    phone.status = 503
    date = time.strftime("%a %d %b %H:", time.localtime(time.time()))
    demo.world.propose(1, set_command("alert/tank", 1))
    time.sleep(190)
    phone.status = 200

    assert phone.wait_for("alert/tank = 1", 300).startswith(f"garden ({date}")
    assert "secret-topic" not in "".join(
        record.getMessage()
        for record in caplog.records
        if record.name.startswith(("raftnow", "app"))
    )


@pytest.mark.parametrize(
    "app_error, line",
    [
        ("app.py line 7: KeyError: tulip", "the app failed on bed: app.py line 7: KeyError"),
        ("lib/a.py line 7: OSError", "the app failed on bed: lib/a.py line 7: OSError"),
        (
            "app.py line 9 blocked this node for 900 ms: use await",
            "a warning from bed: app.py line 9 blocked this node",
        ),
        ("ValueError: tulip.py line 3: Rose", "the app failed on bed: ValueError"),
    ],
)
def test_error_is_told_without_its_text(app_error, line):
    app = AppStatus(0, 0, 0, 0, frozenset(), 0, 5, "app.py", app_error)

    assert wording.of_app("bed", app).text.replace(NODE, "bed") == line


@pytest.mark.parametrize("url", ["tulip", "nosuch://tulip", "json://a/tulip json://b/tulip"])
def test_malformed_url_stops_the_start_and_is_not_shown(url, tmp_path, monkeypatch):
    monkeypatch.setenv("RAFTNOW_NOTIFY", url)
    with DemoCluster(1) as demo:
        output = output_of("monitor", "--cluster", demo.cluster.path, code=1)

    assert "the URL for --notify is malformed" in output
    assert "tulip" not in output


@pytest.mark.parametrize("time_of_day", ["8", "24:00", "8am"])
def test_daily_needs_a_time_of_day(time_of_day):
    output = output_of("monitor", "--notify", "json://127.0.0.1", "--daily", time_of_day, code=1)

    assert "write --daily 08:00" in output


def test_output_on_a_full_disk_stops_nothing(monkeypatch):
    progress = Mock(side_effect=OSError(errno.ENOSPC, "No space left on device"))
    monkeypatch.setattr(command, "progress", progress)

    command._say("cannot send")

    progress.assert_called_once()


@pytest.mark.slow
def test_rollback_is_told_and_hides_no_later_crash(demo, phone):
    push(demo.world, "bad", "async def main(cluster):\n    raise KeyError('tulip')")
    assert phone.wait_for("was rolled back", 60).endswith("bad.py line 2: KeyError")
    time.sleep(20)

    demo.world.propose(1, set_command("fail", True))

    assert phone.wait_for("failed", 15) == "garden: the app failed on bed: app.py line 9: TypeError"
    assert any("the previous app runs again" in line for line in phone.lines)
    assert len(phone.lines) == 5, "the nodes share each line about the push"
