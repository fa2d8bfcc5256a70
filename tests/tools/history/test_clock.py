"""The file's time under a wrong clock, and what `--keep-days` deletes."""

import contextlib
import itertools
import subprocess
import sys
from random import Random

import pytest

from raftnow.client.paths import ROOT
from raftnow.tools.admin.history import clock, database, queries
from raftnow.tools.admin.history.clock import FileClock
from raftnow.tools.admin.history.database import DAY_MS, Writer

HOUR_MS = 3_600_000
YEAR_MS = 365 * DAY_MS
START_MS = 57 * YEAR_MS


class Host:
    """A host whose clock is wrong by `error_ms`. It stores the true time every ten minutes."""

    def __init__(self, path, monkeypatch):
        self.path = path
        self.true_ms = START_MS
        self.error_ms = 0
        self.boot_ms = START_MS - DAY_MS
        monkeypatch.setattr(clock, "clock_ms", lambda: self.true_ms - self.boot_ms)
        monkeypatch.setattr(clock, "wall_ms", lambda: self.true_ms + self.error_ms)

    def monitor(self, *phases, kept_ms=YEAR_MS):
        """Run a monitor. Each of `phases` is (the clock's error, for how long)."""
        self.error_ms = phases[0][0]
        with contextlib.closing(Writer(self.path)) as file:
            file_clock = FileClock(file)
            for self.error_ms, duration_ms in phases:
                if file_clock.jump_ms():
                    file_clock.follow_jump()
                file.begin_span(file_clock.now_ms(), {})
                for _ in range(duration_ms // 600_000):
                    self.true_ms += 600_000
                    file.change(file_clock.now_ms(), {"true": self.true_ms})
                file.forget(kept_ms)
                file.end_span()
                self.true_ms += 1000

    def errors_ms(self):
        """Return how wrongly each row is dated, after a check of their order."""
        with contextlib.closing(database.connect(self.path)) as sql:
            rows = [row for row in queries.values(sql, ["*"], -YEAR_MS, 999 * YEAR_MS) if row.key]
        rows = [row for row in rows if row.value]
        assert [row.value for row in rows] == sorted(row.value for row in rows)
        return [row.at_ms - row.value for row in rows]


@pytest.fixture
def host(tmp_path, monkeypatch):
    host = Host(tmp_path / "cluster.db", monkeypatch)
    host.monitor((0, DAY_MS))
    host.true_ms += 7 * DAY_MS
    return host


@pytest.mark.parametrize("error_ms", [-8 * DAY_MS, -DAY_MS, HOUR_MS, 70 * YEAR_MS])
def test_rows_get_their_true_dates_if_the_clock_is_corrected_in_the_first_hour(host, error_ms):
    host.monitor((error_ms, HOUR_MS // 2), (0, HOUR_MS))

    assert max(map(abs, host.errors_ms())) <= 2000


@pytest.mark.parametrize("seed", range(20))
def test_first_hour_keeps_its_durations_however_the_clock_jumps(host, seed):
    errors_ms = Random(seed).choices([-START_MS, -8 * DAY_MS, -HOUR_MS, HOUR_MS, YEAR_MS], k=4)

    host.monitor(*((error_ms, 600_000) for error_ms in errors_ms), (0, 600_000))

    assert max(map(abs, host.errors_ms())) <= 5000


def test_clock_that_stood_still_in_a_power_cut_is_corrected_hours_later(host):
    host.boot_ms = host.true_ms - 30_000

    host.monitor((-7 * DAY_MS, 5 * HOUR_MS), (0, HOUR_MS), (DAY_MS, HOUR_MS))

    assert max(map(abs, host.errors_ms()[:-6])) <= 2000


@pytest.mark.parametrize("error_ms", [HOUR_MS, 70 * YEAR_MS, -DAY_MS])
def test_later_jump_can_be_undone(host, error_ms):
    host.monitor((0, HOUR_MS), (error_ms, HOUR_MS // 2), (0, HOUR_MS))

    assert max(map(abs, host.errors_ms())) <= 2000


def test_start_with_an_old_clock_moves_no_row_of_an_earlier_monitor(host):
    host.true_ms += 150 * DAY_MS
    host.monitor((0, DAY_MS))

    host.monitor((-50 * DAY_MS, 600_000), (0, HOUR_MS))

    assert max(map(abs, host.errors_ms())) <= 2000


@pytest.mark.costly
@pytest.mark.real_time
@pytest.mark.skipif(sys.platform != "linux", reason="virtual boards need Linux")
def test_slow_virtual_boards_are_no_jump_of_the_clock(tmp_path):
    code = """
import pathlib, sys
from tests.rigs.blank import shared_clock
folder = pathlib.Path(sys.argv[1])
publish = shared_clock.publisher(folder, 10**9)
shared_clock.follow(folder)
from raftnow.tools.admin.history import clock, database
file_clock = clock.FileClock(database.Writer(folder / "cluster.db"))
publish(2 * 10**9)  # The boards' time and real time part.
print(file_clock.jump_ms())
"""
    words = [sys.executable, "-c", code, tmp_path]

    assert subprocess.check_output(words, cwd=ROOT, text=True) == "0\n"


def test_slow_drift_is_no_jump(host):
    with contextlib.closing(Writer(host.path)) as file:
        file_clock = FileClock(file)
        for host.error_ms in range(0, 9000, 100):
            assert file_clock.jump_ms() == 0
        assert file_clock.now_ms() == host.true_ms + host.error_ms


def test_clock_of_1970_changes_no_older_row(host):
    host.monitor((-START_MS, DAY_MS))
    host.monitor((0, HOUR_MS))

    errors_ms = host.errors_ms()
    assert len(errors_ms) == 2 * 144 + 6
    assert errors_ms[:144] == 144 * [0]
    assert errors_ms[-1] == 0


def test_clock_that_was_ahead_since_the_start_is_corrected_at_any_time(host):
    host.monitor((2 * HOUR_MS, 3 * DAY_MS), (0, HOUR_MS))

    assert max(map(abs, host.errors_ms())) <= 2000


def test_durations_stay_true_after_the_clock_is_set_back_too_far_for_that(host):
    host.monitor((0, 2 * HOUR_MS), (-YEAR_MS, DAY_MS))

    errors_ms = host.errors_ms()
    assert errors_ms[:156] == 156 * [0]
    assert {old - new for old, new in itertools.pairwise(errors_ms[156:])} == {600}


def test_oldest_spans_are_deleted_once_the_others_are_long_enough(host):
    host.monitor(*5 * [(0, DAY_MS)], kept_ms=2 * DAY_MS)

    assert len(host.errors_ms()) == 3 * 144


@pytest.mark.parametrize("is_restart", [False, True])
def test_unconfirmed_time_stays_a_gap_although_the_clock_leaves_no_room(host, is_restart):
    if is_restart:
        host.monitor((-8 * DAY_MS, 600_000))
    else:
        host.monitor((0, 600_000), (-8 * DAY_MS, 600_000))

    with contextlib.closing(database.connect(host.path)) as sql:
        spans = sql.execute("SELECT at_ms, end_ms FROM spans").fetchall()
        rows = list(queries.values(sql, [], spans[0][0], spans[-1][1]))
    assert [row.kind for row in rows] == [queries.GAP] * (len(spans) - 1)
