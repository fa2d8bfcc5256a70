"""The history file. Its first sample was written by the Writer of commit 96fa5833."""

import gzip
import shutil
import sqlite3
import sys
import time
from contextlib import closing
from datetime import UTC
from unittest.mock import Mock

import pytest

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.tools.admin.history import database, queries, retention
from raftnow.tools.admin.history.queries import Subject
from raftnow.tools.admin.monitor.messages.keys import Keys
from raftnow.tools.admin.monitor.messages.main import Messages, Recipient
from tests.formats import SAMPLES
from tests.support.cli import output_of

START_MS = 1_767_225_600_000


@pytest.fixture
def path(tmp_path):
    return shutil.copyfile(SAMPLES / "history.sqlite.bin", tmp_path / "garden.db")


@pytest.fixture
def monitors_file(tmp_path):
    """The file of a monitor whose service has failed. Then an alarm came, and pump_a died."""
    path = tmp_path / "garden.db"
    path.write_bytes(gzip.decompress((SAMPLES / "0a4e02a4/history.sqlite.gzip.bin").read_bytes()))
    with closing(database.Writer(path)) as file:
        yield file


def test_history_opens(path):
    with closing(database.connect(path)) as sql:
        period = START_MS, START_MS + 61_000
        rows = [*queries.values(sql, ["*"], *period), *queries.events(sql, *period)]

    assert [(at_ms - START_MS, *rest) for at_ms, *rest, _ in rows] == [
        (0, "value", "count", 7),
        (0, "value", "häus/t", 21.5),
        (0, "value", "mode", "=1+1"),
        (0, "value", "on", True),
        (0, "value", "raw", b"\0\xff"),
        (1000, "skip", "", 1),
        (1000, "value", "count", 9),
        (1000, "value", "raw", None),
        (2000, "gap", "", 58_000),
        (60_000, "value", "count", 9),
        (60_000, "value", "häus/t", None),
        (60_000, "value", "mode", None),
        (60_000, "value", "on", None),
        (500, "leader", "", "shed leads term 2"),
    ]


def test_monitor_goes_on_where_the_history_ends(path):
    with closing(database.Writer(path)) as file:
        assert file.end_ms == 1_767_225_661_000
        assert file.facts == {"term/123456789": (2, 1_767_225_600_500)}


def test_monitor_remembers_the_cluster_and_how_many_days_to_keep(monitors_file):
    states = {subject: fact.state for subject, fact in monitors_file.facts.items()}
    del states["messages"]

    assert states == {
        "keep_days": 900,
        "cluster": 652374452,
        "term/652374452": 2,
        "boot/1": "652374452/1/7711798",
        "boot/2": "652374452/1/7497304",
        "boot/3": "652374452/1/1075988",
        "crashes/3": "cbd9b705",
        "lock/pump": 2,
        "node/1": "gone",
        "health": "degraded reachable spare_voter",
    }
    assert retention.days_to_keep(monitors_file, None, Mock(), Mock()) == 900


def test_waiting_messages_are_sent_with_their_dates(monitors_file):
    service = Mock(characters_max=1000, failure_to_send=Mock(return_value=""))
    recipient = Recipient(service, "garden", UTC)
    messages = Messages(recipient, Keys(["alert/*"], []), monitors_file, Mock())

    messages.see_values({})
    messages.send_if_due()

    (text,) = service.failure_to_send.call_args.args
    assert text.splitlines() == [
        'garden (Tue 20 Jan 17:36): alert/tank = "dry ü"',
        'garden (Tue 20 Jan 17:36): pump_a is unreachable. pump_b has the lock "pump"',
        "garden: over: dry ü",
    ]


def test_events_without_subjects_get_them_from_their_words(monitors_file):
    monitors_file.event(monitors_file.end_ms, "lock", "other words", Subject("lock/pump", ""))
    monitors_file.commit()

    with closing(database.connect(monitors_file.path)) as sql:
        locks = [row.subject for row in queries.events(sql, 0, 1 << 60) if row.kind == "lock"]

    assert locks[-2:] == [("lock/pump", "pump_b", "pump_b"), ("lock/pump", "", "")]


def test_subjects_and_the_notes_for_the_next_report_open(tmp_path, simulated_time):
    """A monitor has told of a restart. Then its service has failed, and an alarm has come."""
    path = tmp_path / "garden.db"
    path.write_bytes(gzip.decompress((SAMPLES / "history_subjects.sqlite.gzip.bin").read_bytes()))
    texts = []
    service = Mock(characters_max=1000, failure_to_send=lambda text: texts.append(text) or "")
    with closing(database.Writer(path)) as file, closing(database.connect(path)) as sql:
        messages = Messages(Recipient(service, "garden", UTC), Keys(["alert/*"]), file, Mock())
        subjects = [row.subject for row in queries.events(sql, 0, 1 << 60)]
    time.sleep(30)
    messages.step()
    messages.send_if_due()

    assert ("lock/pump", 1, "pump_a") in subjects
    alarm, report = texts[0].splitlines()
    assert alarm.endswith('): alert/tank = "dry ü"')
    assert report.endswith("at least 1 restart, no known crash")


@pytest.mark.parametrize("command", ["monitor", "history"])
@pytest.mark.parametrize(
    ("change", "message"),
    [
        ("PRAGMA user_version = 2", "is a history of version 2"),
        ("PRAGMA application_id = 0", "is not a history of raftnow"),
        (None, "file is not a database"),
    ],
)
def test_newer_or_foreign_file_is_refused_untouched(path, command, change, message):
    cluster = path.with_suffix(".toml")
    ClusterConfig.create("garden", [1]).save(cluster)
    if change:
        with closing(sqlite3.connect(path)) as sql:
            sql.execute(change)
    else:
        path.write_text("my own notes\n")
    before = path.read_bytes()

    assert message in output_of(command, "--cluster", cluster, code=1)
    assert path.read_bytes() == before


@pytest.mark.skipif(sys.platform == "win32", reason="Windows has no such permissions")
def test_only_its_owner_can_read_a_history_or_its_journal(tmp_path):
    with closing(database.Writer(tmp_path / "new.db")) as file:
        file.begin_span(START_MS, {"code": 1234})
        file.commit()

        for name in "new.db", "new.db-wal", "new.db-shm":
            assert (tmp_path / name).stat().st_mode & 0o777 == 0o600
