"""`raftnow history` on files that a Writer still has open, and the start of `raftnow monitor`."""

import csv
import gc
import io
import json
import logging
import os
import signal
import subprocess
import sys
import tracemalloc
import zipfile
from contextlib import closing, redirect_stdout
from pathlib import Path
from xml.etree import ElementTree

import pytest

from raftnow.client import running_demo
from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.errors import UserError
from raftnow.client.paths import ROOT
from raftnow.tools.admin.history import database, tables
from raftnow.tools.admin.history.database import DAY_MS
from raftnow.tools.admin.history.retention import days_to_keep
from raftnow.tools.admin.history.times import wall_ms
from raftnow.tools.cli import history
from tests.support.cli import output_of, run_cli

START_MS = 1_767_225_600_000  # 2026-01-01 00:00 UTC, which is 09:00 in Tokyo


def save_cluster(path):
    cluster = ClusterConfig.create("garden", [1])
    cluster.timezone = "Asia/Tokyo"
    path.parent.mkdir(exist_ok=True)
    cluster.save(path)


@pytest.fixture
def file(tmp_path, monkeypatch):
    """An empty history in the working directory, 100 s after START_MS."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(history, "wall_ms", lambda: START_MS + 100_000)
    save_cluster(tmp_path / "cluster.toml")
    with closing(database.Writer(tmp_path / "cluster.db")) as file:
        yield file


def record(file, values, at_ms=START_MS, end_ms=START_MS + 95_000):
    file.begin_span(at_ms, values)
    file.confirm(end_ms)
    file.end_span()


@pytest.fixture
def garden(file):
    file.begin_span(START_MS, {"mode": "auto", "pump": False, "soil": 40})
    file.event(START_MS + 1000, "leader", "shed leads term 2")
    file.change(START_MS + 2000, {"pump": True, "soil": 41.5}, may_skip=True)
    file.confirm(START_MS + 9999)
    file.end_span()
    record(file, {"pump": True, "soil": 50}, START_MS + 70_000)
    return file


def rows_of(*words):
    done = run_cli("history", "--json", *words)
    assert done.exit_code == 0, done.output
    return [json.loads(line) for line in done.stdout.splitlines()]


def table_of(*words):
    data = run_cli("history", "--csv", *words).stdout_bytes
    assert data.startswith(b"\xef\xbb\xbf")
    return list(csv.reader(io.StringIO(data.decode("utf-8-sig"), newline="")))


def test_text_has_the_values_of_keys_or_else_the_events(garden):
    assert output_of("history", "pump", "m*").splitlines() == [
        'Thu 2026-01-01 09:00:00 JST  value   mode = "auto"',
        "Thu 2026-01-01 09:00:00 JST  value   pump = false",
        "Thu 2026-01-01 09:00:02 JST  skip    changes may be missing before this",
        "Thu 2026-01-01 09:00:02 JST  value   pump = true",
        "Thu 2026-01-01 09:00:10 JST  gap     no data for 0:01:00",
        "Thu 2026-01-01 09:01:10 JST  value   mode = nothing",
        "Thu 2026-01-01 09:01:10 JST  value   pump = true",
    ]
    assert [line.split()[4] for line in output_of("history").splitlines()] == [
        "leader",
        "skip",
        "gap",
    ]


def test_json_around_a_time_has_values_and_events(garden):
    rows = rows_of("soil", "--around", "thu 09:00")

    assert rows[0] == {"time": "2026-01-01T08:45:00.000+09:00", "kind": "gap", "seconds": 900}
    assert [list(row.values())[1:] for row in rows[1:]] == [
        ["value", "soil", 40],
        ["leader", "shed leads term 2"],
        ["skip"],
        ["value", "soil", 41.5],
        ["gap", 60],
        ["value", "soil", 50],
    ]


def test_period_begins_with_the_values_that_were_current(garden):
    assert rows_of("soil", "--since", "09:00:05", "--until", "09:00:06") == [
        {"time": "2026-01-01T09:00:05.000+09:00", "kind": "value", "key": "soil", "value": 41.5}
    ]


def test_csv_has_one_row_for_each_time(garden):
    assert table_of() == [
        ["time", "unix_s", "note", "mode", "pump", "soil"],
        ["2026-01-01 09:00:00", "1767225600.0", "", "auto", "false", "40"],
        [
            "2026-01-01 09:00:02",
            "1767225602.0",
            "changes may be missing before this",
            "auto",
            "true",
            "41.5",
        ],
        ["2026-01-01 09:00:10", "1767225610.0", "no data for 0:01:00", "", "", ""],
        ["2026-01-01 09:01:10", "1767225670.0", "", "", "true", "50"],
    ]


def test_csv_keeps_text_as_text(file):
    record(file, {"=key": "=1+1", "a": -2.5, "b": 'ä;"x",\n@y', "c": b"\1", "time": "\t+1"})

    assert [row[3:] for row in table_of()] == [
        ["'=key", "a", "b", "c", "key time"],
        ["'=1+1", "-2.5", 'ä;"x",\n@y', "hex:01", "'\t+1"],
    ]


def test_key_repeats_no_name_of_a_column(file):
    record(file, {"key note": 1, "note": 2, "unix_s": 3})

    assert table_of()[0][3:] == ["key note", "key key note", "key unix_s"]


def sheet_of(*words):
    """Return the rows of the spreadsheet, each as {column: (the cell's type, its content)}."""
    output_of("history", "--xlsx", "a.xlsx", *words)
    with zipfile.ZipFile("a.xlsx") as book:
        sheet = ElementTree.fromstring(book.read("xl/worksheets/sheet1.xml"))
    assert sheet.find(".//{*}f") is None, "it has a formula"
    return [
        {cell.get("r")[0]: (cell.get("t", "n"), "".join(cell.itertext())) for cell in row}
        for row in sheet.iterfind(".//{*}row")
    ]


def test_spreadsheet_has_typed_cells_and_keeps_text_as_text(file):
    texts = {"=key": "=1+1", "c": "007", "d": "<r>&</r>", "e": "{=A1}"}
    record(file, texts | {"a": 21.125, "b": True})

    header, row = sheet_of()

    assert header["D"] == ("inlineStr", "=key")
    assert row["A"] == ("n", "46023.375")  # in days, which is 09:00
    assert [row["E"], row["F"]] == [("n", "21.125"), ("b", "1")]
    assert [row[column] for column in "DGHI"] == [("inlineStr", text) for text in texts.values()]


def test_spreadsheet_with_too_many_rows_is_refused(garden, monkeypatch):
    monkeypatch.setattr(tables, "SHEET_ROWS_MAX", 4)

    assert "--every 1h" in output_of("history", "--xlsx", "a.xlsx", code=1)
    assert not Path("a.xlsx").exists()


def test_spreadsheet_with_too_many_keys_is_refused():
    with pytest.raises(UserError, match="room for 16,381 keys"):
        tables.xlsx([], [f"event/{number}" for number in range(16_382)], None)


def test_spreadsheet_escapes_a_control_character_only_once(file):
    record(file, {"a": "<r>\x01</r>"})

    assert sheet_of()[1]["D"] == ("inlineStr", "<r>_x0001_</r>")


def test_every_has_one_row_for_each_period_in_each_output(garden):
    note = "no data for 0:00:50, and changes may be missing"

    assert output_of("history", "--every", "1m").splitlines() == [
        f'Thu 2026-01-01 09:00:00 JST  mode = "auto", pump true for 0:00:08, soil = 41.2 ({note})',
        "Thu 2026-01-01 09:01:00 JST  pump true for 0:00:25, soil = 50 (no data for 0:00:10)",
    ]
    assert rows_of("--every", "1m")[0] == {
        "time": "2026-01-01T09:00:00.000+09:00",
        "kind": "period",
        "seconds": 60,
        "gap_seconds": 50,
        "has_skips": True,
        "mean": {"soil": 41.2},
        "seconds_true": {"pump": 8},
        "last": {"mode": "auto"},
    }
    assert [row[2:] for row in table_of("--every", "1m")[1:]] == [
        [note, "auto", "8.0", "41.2"],
        ["no data for 0:00:10", "", "25.0", "50.0"],
    ]
    assert [row["F"] for row in sheet_of("--every", "1m")[1:]] == [("n", "41.2"), ("n", "50")]


def test_around_repeats_no_value_after_a_gap(garden):
    lines = output_of("history", "--around", "09:00").splitlines()

    assert [line.split("value   ")[1] for line in lines if "09:01:10" in line] == [
        "mode = nothing",
        "soil = 50",
    ]


def test_lock_that_is_soon_taken_again_has_one_line(file):
    for second, kind, text in [
        (-900, "lock", "nobody holds the lock pump"),
        (0, "lock", "shed holds the lock pump"),
        (10, "lock", "nobody holds the lock pump"),
        (11, "node", "shed has started"),
        (12, "lock", "barn holds the lock fan"),
        (14, "lock", "shed holds the lock pump"),
        (20, "lock", "nobody holds the lock pump"),
    ]:
        file.event(START_MS + 1000 * second, kind, text)
    file.commit()

    assert [line[37:] for line in output_of("history").splitlines()[1:]] == [
        "nobody holds the lock pump",
        "shed holds the lock pump",
        "nobody holds the lock pump for 0:00:04, then shed does",
        "shed has started",
        "barn holds the lock fan",
        "nobody holds the lock pump",
    ]
    assert [row["kind"] for row in rows_of()].count("lock") == 6


@pytest.mark.slow
@pytest.mark.real_time
@pytest.mark.parametrize(
    ("command", "message"),
    [("stauts", "status"), ("history", "without SQLite"), ("monitor", "without SQLite")],
)
def test_python_without_sqlite_gives_no_traceback(file, command, message):
    code = (
        "import sys; sys.modules['_sqlite3'] = None; import raftnow.tools.cli.main as m; m.main()"
    )
    words = [sys.executable, "-c", code, command, "--cluster", file.path.with_suffix(".toml")]

    done = subprocess.run(words, cwd=ROOT, capture_output=True, text=True)

    assert message in done.stderr
    assert "Traceback" not in done.stderr


@pytest.mark.parametrize("key", ["a[b]", "a?", "a%", "a_", "a' OR '1", "A", "a]", "ä"])
def test_only_a_star_is_special_in_a_key(file, key):
    record(file, {key: 1, "ab": 2, "a": 3})

    assert [row["key"] for row in rows_of(key)] == [key]


def test_text_escapes_control_characters(file):
    file.event(START_MS, "app", "one\n\x1b[2Jtwo")
    record(file, {"a\n\x1b": "\x07\n"})

    lines = output_of("history", "--around", "09:00").splitlines()

    assert len(lines) == 3
    assert all(map(str.isprintable, lines))


def test_text_folds_skips(file):
    file.begin_span(START_MS, {"a": 0})
    for second in range(1, 91):
        file.change(START_MS + 1000 * second, {"b": second}, may_skip=True)
    file.commit()

    _, skips = output_of("history", "a").splitlines()

    assert skips.endswith("and 89 more times up to Thu 2026-01-01 09:01:30 JST")


def test_span_that_continues_the_last_repeats_nothing(file):
    file.begin_span(START_MS, {"a": 1, "b": 1})
    file.confirm(START_MS + 5000)
    record(file, {"a": 1, "b": True}, START_MS + 5001)

    assert [json.dumps(row.get("value")) for row in rows_of("*")] == ["1", "1", "true"]


def test_time_since_the_monitor_has_stopped_is_a_gap(file):
    record(file, {"a": 1}, START_MS - 9 * DAY_MS, START_MS - 8 * DAY_MS - 1)

    assert [row.get("seconds") for row in rows_of("a")] == [None, 8 * 86_400 + 100]


def test_rows_in_the_future_are_shown(file):
    record(file, {"a": 1}, START_MS + 9 * DAY_MS, START_MS + 10 * DAY_MS)

    assert [row["kind"] for row in rows_of("a")] == ["gap", "value"]


def test_history_without_rows_is_a_gap(file):
    assert [row["kind"] for row in rows_of("--since", "1h")] == ["gap"]


def test_key_that_matches_nothing_is_named(garden):
    assert run_cli("history", "pump", "pmup").stderr == 'no key matches "pmup" in this period\n'


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("--since soon", "write 90m or 7d"),
        ("--around 9999-12-31", "begins in the future"),
        ("--since 1m --until 2m", "after its end"),
        ("--around 1m --since 2m", "leave one of them out"),
        ("--csv --json", "choose one of"),
        ("--xlsx cluster.db", "end its name with .xlsx"),
        ("--xlsx no/a.xlsx", "cannot write no/a.xlsx"),
        ("--every 0m", "is no period"),
        ("--every 1M", "minutes or months"),
        ("--chart cluster.db", "end its name with .png"),
        ("--file other.db", "'raftnow monitor --file other.db' writes it"),
        ("--cluster b.toml", "there is no b.db: 'raftnow monitor --cluster b.toml' writes it"),
    ],
)
def test_mistake_gets_advice(garden, words, message):
    assert message in output_of("history", *words.split(), code=1)


def test_file_needs_no_cluster_file(garden):
    Path("cluster.toml").unlink()

    assert rows_of("soil", "--file", "cluster.db")[0]["value"] == 40


def test_demo_that_has_ended_is_found_unless_there_is_a_cluster_file(tmp_path, monkeypatch):
    demo = tmp_path / "demo" / "cluster.toml"
    monkeypatch.setattr(running_demo, "CLUSTER_FILE", demo)
    monkeypatch.chdir(tmp_path)
    save_cluster(demo)
    with closing(database.Writer(demo.with_suffix(".db"))) as file:
        record(file, {"a": 1}, wall_ms() - 9000, wall_ms())

    assert "a = 1" in output_of("history", "a")
    save_cluster(tmp_path / "cluster.toml")
    assert "'raftnow monitor' writes it" in output_of("history", "a", code=1)


@pytest.mark.costly
@pytest.mark.parametrize("option", [{}, {"as_json": True}, {"as_csv": True}])
def test_memory_does_not_grow_with_the_rows(file, option):
    file.begin_span(START_MS, {})
    for number in range(10_000):
        file.change(START_MS + number, {"a": number})
    file.commit()

    with open(os.devnull, "w") as nowhere, redirect_stdout(nowhere):
        tracemalloc.start()
        history.history(["a"], **option)
        _, peak = tracemalloc.get_traced_memory()
        tracemalloc.stop()

    assert peak < 500_000  # The rows would need twice as much.


@pytest.fixture
def closed_fonts():
    """Matplotlib keeps the files of its fonts open, which would count as a leak."""
    yield
    sys.modules["matplotlib.font_manager"]._get_font.cache_clear()
    gc.collect()


@pytest.mark.costly
@pytest.mark.real_time  # Matplotlib starts a timer while it lists the fonts.
def test_chart_has_each_kind_of_value_and_what_is_unknown(garden, closed_fonts):
    record(garden, {"$\\no$": "$\\such$", "soil": "broken"}, START_MS + 96_000, START_MS + 99_000)

    output_of("history", "--chart", "week.svg")

    drawn = Path("week.svg").read_text("utf-8")  # Each text is also there as a comment.
    for text in "soil", "true", '"auto"', '"broken"', "$\\no$", "no data", "changes may be missing":
        assert f"<!-- {text} -->" in drawn
    assert "leads term" not in drawn
    output_of("history", "--every", "1m", "--chart", "week.svg")
    assert "<!-- pump: seconds true -->" in Path("week.svg").read_text("utf-8")
    assert "no values to draw" in output_of("history", "x", "--chart", "a.png", code=1)
    assert "cannot write no/a.png" in output_of("history", "--chart", "no/a.png", code=1)


def test_chart_without_its_extra_says_how_to_install_it(garden, monkeypatch):
    monkeypatch.delitem(sys.modules, "raftnow.tools.admin.history.chart", raising=False)
    monkeypatch.setitem(sys.modules, "matplotlib", None)

    output = output_of("history", "--chart", "a.png", code=1)

    assert "matplotlib is not installed" in output
    assert "chart" in output


@pytest.mark.parametrize("port", ["0", "65536", "localhost", "a:", "²"])
def test_monitor_refuses_what_is_no_port(file, port):
    assert "write --metrics 9310" in output_of("monitor", "--metrics", port, code=1)


def test_second_monitor_is_refused(file):
    assert "another monitor writes to" in output_of("monitor", code=1)


def test_monitor_keeps_a_new_file_out_of_git_and_stops_at_sigterm(file, monkeypatch):
    handlers = {}

    def run(_monitor):
        handlers[signal.SIGTERM](signal.SIGTERM, None)

    monkeypatch.setattr(signal, "signal", handlers.__setitem__)
    monkeypatch.setattr(logging.getLogger("raftnow"), "setLevel", lambda _level: None)
    monkeypatch.setattr("raftnow.tools.admin.monitor.monitor.Monitor.run", run)

    output_of("monitor", "--file", "new.db")

    assert "/new.db*" in Path(".gitignore").read_text().splitlines()
    database.Writer(Path("new.db")).close()  # The lock is free again.


def test_periods_of_an_old_copy_end_with_the_file(garden, monkeypatch):
    monkeypatch.setattr(history, "wall_ms", lambda: START_MS + 30 * DAY_MS)

    assert len(rows_of("pump", "--every", "1h")) == 1


def test_lower_number_than_the_default_deletes_nothing_unasked(file):
    days_to_keep(file, None, agrees=lambda _: False, say=print)
    for day in range(10):
        record(file, {}, START_MS + day * DAY_MS, START_MS + (day + 1) * DAY_MS - 10)

    assert days_to_keep(file, 7, agrees=lambda _: False, say=print) == 400
