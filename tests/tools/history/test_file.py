"""Taking the history file away, and how many days it keeps."""

import shutil
import sqlite3
import sys
from contextlib import closing
from functools import partial
from pathlib import PureWindowsPath
from unittest.mock import Mock

import pytest

from raftnow.client.errors import UserError
from raftnow.tools.admin.history import database, queries, retention
from raftnow.tools.admin.history.database import DAY_MS, Writer

START_MS = 1_767_225_600_000


@pytest.fixture
def path(tmp_path):
    return tmp_path / "cluster.db"


def record_days(path, days):
    with closing(Writer(path)) as file:
        for day in range(days):
            file.begin_span(START_MS + day * DAY_MS, {"day": day})
            file.confirm(START_MS + (day + 1) * DAY_MS - 1)
        file.end_span()


def extent_of(path):
    with closing(database.connect(path)) as sql:
        return queries.extent(sql, START_MS)


def copy_of(path):
    return shutil.copy(path, path.with_name("copy.db"))


def block_files_beside(path):
    """Keep SQLite from creating the files of WAL mode, as a read-only disk does also for root."""
    for suffix in "wal", "shm":
        path.with_name(f"{path.name}-{suffix}").symlink_to(path.parent / "no" / "where")


def test_copy_of_a_running_file_lacks_at_most_five_minutes(path):
    with closing(Writer(path)) as file:
        file.begin_span(START_MS, {"soil": 0})
        for now_ms in range(START_MS, START_MS + 1_200_000, 10_000):
            file.change(now_ms, {"soil": now_ms})
            file.commit()

            # The file's time may run at half speed.
            assert now_ms - extent_of(copy_of(path)).end_ms <= 150_000


def test_copy_has_the_last_event_before_a_long_gap(path):
    with closing(Writer(path)) as file:
        file.event(START_MS + 1, "node", "shed is unreachable")
        file.commit()
        file.event(START_MS + 2, "node", "barn is unreachable")
        file.commit()

        assert extent_of(copy_of(path)).end_ms == START_MS + 2


def test_stopped_file_needs_no_file_beside_it(path):
    record_days(path, 1)

    with closing(sqlite3.connect(path)) as sql:
        assert sql.execute("PRAGMA journal_mode").fetchone() == ("delete",)


@pytest.mark.skipif(sys.platform == "win32", reason="a symbolic link needs a privilege")
def test_file_left_in_wal_mode_opens_on_a_disk_that_cannot_be_written(path):
    record_days(path, 1)
    with closing(sqlite3.connect(path)) as sql:
        sql.execute("PRAGMA journal_mode = WAL")
    block_files_beside(path)

    assert extent_of(path).end_ms == START_MS + DAY_MS - 1


def test_open_reader_disturbs_neither_a_commit_nor_the_stop(path):
    record_days(path, 1)
    with closing(Writer(path)) as file, database.reading(path) as sql:
        before = queries.extent(sql, START_MS)
        file.event(START_MS + 2 * DAY_MS, "node", "shed is back")
        file.commit()
        file.close()

        assert queries.extent(sql, START_MS) == before
    assert extent_of(path).end_ms == START_MS + 2 * DAY_MS


@pytest.mark.costly
def test_monitor_that_starts_beside_a_reader_enters_wal_mode_after_it(path, monkeypatch):
    record_days(path, 1)
    monkeypatch.setattr(sqlite3, "connect", partial(sqlite3.connect, timeout=0))
    with database.reading(path) as sql:
        queries.extent(sql, START_MS)
        file = Writer(path)

    with closing(file):
        file.commit()

        with closing(sqlite3.connect(path)) as sql:
            assert sql.execute("PRAGMA journal_mode").fetchone() == ("wal",)


# Only Windows has a WindowsPath, whose `as_uri` is not deprecated.
@pytest.mark.filterwarnings("ignore:pathlib.PurePath.as_uri:DeprecationWarning")
def test_name_of_a_windows_share_is_a_path_to_sqlite(monkeypatch):
    class OnShare(PureWindowsPath):
        def resolve(self):
            return self

    connect = Mock(side_effect=sqlite3.OperationalError)
    monkeypatch.setattr(sqlite3, "connect", connect)

    with pytest.raises(UserError):
        database.connect(OnShare(r"\\nas\my garden\cluster.db"))

    assert connect.call_args.args == ("file:////nas/my%20garden/cluster.db?mode=ro",)


def start(path, asked=None, answer=False):
    """Start a monitor, which deletes what is too old. Return the days left, and what it said."""
    said = []

    def agrees(question):
        said.append(question)
        return answer

    with closing(Writer(path)) as file:
        file.forget(DAY_MS * retention.days_to_keep(file, asked, agrees, said.append))
        file.commit()
    extent = extent_of(path)
    return round((extent.end_ms - extent.first_ms) / DAY_MS), said


@pytest.fixture
def month(path, monkeypatch):
    """A file of 30 days that has no number yet, where the default is 10."""
    monkeypatch.setattr(retention, "DEFAULT_DAYS", 10)
    record_days(path, 30)
    return path


def test_file_remembers_how_many_days_to_keep(month):
    assert start(month, 50) == (30, [])
    assert start(month) == (30, [])


def test_long_file_without_a_number_keeps_all(month):
    days, (said,) = start(month, answer=True)

    assert days == 30
    assert said.startswith("keeping all days")


@pytest.mark.parametrize("before", [None, 50])
def test_lower_number_says_what_will_go_and_counts_only_if_agreed(month, before):
    start(month, before)

    days, (question, _) = start(month, 5, answer=False)

    assert days == 30
    assert "deletes 24.0 recorded days" in question
    assert start(month)[0] == 30
    assert start(month, 5, answer=True)[0] == 6
    assert start(month) == (6, [])


def test_number_that_a_file_was_kept_with_needs_no_question(month):
    assert start(month, 28) == (29, [])
