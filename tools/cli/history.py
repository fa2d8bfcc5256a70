"""The command that shows a cluster's past."""

import contextlib
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import tzinfo
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, NamedTuple

import typer

from raftnow.client import connect, files, running_demo
from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.config.time_of_day import zone_named
from raftnow.client.text.advice import command_line
from raftnow.client.text.store_text import Key, natural_order, value_text
from raftnow.host_ui.watch import suppress_interruption
from raftnow.tools.admin.history import output, queries, tables
from raftnow.tools.admin.history.periods import Period, summarize
from raftnow.tools.admin.history.queries import Row
from raftnow.tools.admin.history.times import (
    DAY_MS,
    parse_duration,
    parse_time,
    period_bounds,
    wall_ms,
)
from raftnow.tools.cli.common import (
    ClusterName,
    Json,
    fail,
    find_cluster,
    import_extra,
    progress,
)

if TYPE_CHECKING:
    from sqlite3 import Connection

group = typer.Typer()
_AROUND_MS = 900_000
_EVERY_MAX_MS = 366 * DAY_MS
_UNSAVED_MS = 20_000  # A running monitor may not have committed this much. That is no gap yet.
File = Annotated[
    str, typer.Option(help="The history file.", show_default="cluster.db, beside cluster.toml")
]


def history_path(file: str, cluster: str) -> Path:
    return Path(file) if file else Path(cluster).with_suffix(".db")


def _find_history(file: str, named: str) -> tuple[Path, tzinfo | None]:
    """Return the history file, and the zone of its cluster if there is a cluster file."""
    cluster = str(connect.nearest_cluster_file()) if file and not named else find_cluster(named)
    path = history_path(file, cluster)
    demo = str(running_demo.CLUSTER_FILE)
    if (
        not (file or named or path.exists() or Path(cluster).exists())
        and history_path("", demo).exists()
    ):
        progress("using the history of the last demo")
        cluster, path = demo, history_path("", demo)
    if not path.exists():
        options = ["--file", file] if file else []
        fail(f"there is no {path}: {command_line('monitor', *options)} writes it")
    zone = zone_named(ClusterConfig.load(cluster).timezone) if Path(cluster).exists() else None
    return path, zone


class _Times(NamedTuple):
    """What was asked for, in Unix ms. The values end earlier if their last ones are not saved."""

    since_ms: int
    until_ms: int
    values_until_ms: int

    def up_to(self, end_ms: int) -> _Times:
        return _Times(*(min(ms, end_ms) for ms in self))


@dataclass
class _Search:
    """What the user asks of the file `sql`. `every_ms` is 0 for each single change."""

    sql: Connection
    patterns: list[str]
    times: _Times
    every_ms: int
    zone: tzinfo | None

    @property
    def bounds(self) -> tuple[int, int]:
        """The first and the last time of the values."""
        last_ms = self.times.values_until_ms
        first_ms = min(self.times.since_ms, last_ms)
        if self.every_ms:  # The first period is a whole one.
            first_ms = next(period_bounds(first_ms, self.every_ms, self.zone))
        return first_ms, last_ms

    def keys(self, pattern: str) -> Iterator[Key]:
        return queries.keys(self.sql, pattern, *self.bounds)

    def values(self, repeats_after_gap: bool = True) -> Iterator[Row]:
        return queries.values(self.sql, self.patterns, *self.bounds, repeats_after_gap)

    def gaps_and_skips(self) -> Iterator[Row]:
        return queries.values(self.sql, [], *self.bounds)

    def events(self) -> Iterator[Row]:
        since_ms = self.bounds[0] if self.every_ms else self.times.since_ms
        return queries.events(self.sql, since_ms, self.times.until_ms)

    def periods(self) -> Iterator[Period]:
        return summarize(self.sql, self.patterns, *self.bounds, self.every_ms, self.zone)

    def has_more_lines(self, count: int) -> bool:
        """Return True if the table surely has more than `count` lines."""
        first_ms, last_ms = self.bounds
        if self.every_ms:
            return (last_ms - first_ms) // self.every_ms > count
        return queries.has_more_times(self.sql, self.patterns, first_ms, last_ms, count)

    def table(self) -> tuple[Iterator[tables.Line], list[Key]]:
        """Return the lines of a table, and the keys of its columns."""
        keys = {key for pattern in self.patterns for key in self.keys(pattern)}
        if self.every_ms:
            lines = tables.lines_of_periods(self.periods())
        else:
            lines = tables.lines_of_rows(self.values())
        return lines, sorted(keys, key=natural_order)


@group.command()
def history(
    keys: Annotated[
        list[str] | None,
        typer.Argument(help='Keys, like pump or "soil/*". Omit them for the events.'),
    ] = None,
    since: Annotated[
        str,
        typer.Option(
            metavar="TIME",
            help='Like 7d, "tue 03:00" or 2027-01-05.',
            show_default="the last recorded day",
        ),
    ] = "",
    until: Annotated[str, typer.Option(metavar="TIME", help="As for --since.")] = "",
    around: Annotated[
        str, typer.Option(metavar="TIME", help="Show values and events, 15 minutes either side.")
    ] = "",
    every: Annotated[
        str,
        typer.Option(
            metavar="PERIOD",
            help="Like 1h or 1d. Show a number's mean, and a boolean's seconds of being true.",
        ),
    ] = "",
    xlsx: Annotated[
        str, typer.Option(metavar="FILE", help="Write the values to this file for a spreadsheet.")
    ] = "",
    as_csv: Annotated[
        bool, typer.Option("--csv", help="Print a column for each key, for programs.")
    ] = False,
    as_json: Json = False,
    chart: Annotated[
        str, typer.Option(metavar="FILE", help="Draw the values to this PNG, SVG or PDF file.")
    ] = "",
    file: File = "",
    cluster: ClusterName = "",
) -> None:
    """Show past values and events, which 'raftnow monitor' has kept."""
    # Only now, so that the other commands also load on a Python without SQLite.
    from raftnow.tools.admin.history import database

    outputs = [chosen for chosen in (as_csv, as_json, xlsx, chart) if chosen]
    if len(outputs) > 1:
        fail("choose one of --xlsx, --csv, --json and --chart")
    if around and (since or until):
        fail("--around cannot be combined with --since or --until: leave one of them out")
    every_ms = _parse_every(every) if every else 0
    path, zone = _find_history(file, cluster)
    needs_values = around or every or as_csv or xlsx or chart
    patterns = keys or (["*"] if needs_values else [])

    with database.reading(path) as sql, suppress_interruption():
        times = _times(sql, since, until, around, zone)
        if (every or chart) and not (since or until or around):
            times = times.up_to(queries.extent(sql, wall_ms()).end_ms)  # as in an old copy
        search = _Search(sql, patterns, times, every_ms, zone)
        for pattern in keys or ():
            if next(search.keys(pattern), None) is None:
                progress(f"no key matches {value_text(pattern)} in this period")

        if chart:
            _write_chart(search, keys or [], chart)
        elif xlsx:
            _write_spreadsheet(search, xlsx)
        elif as_csv:
            tables.print_csv(*search.table(), zone)
        elif every and as_json:
            output.print_periods_json(search.periods(), zone)
        elif every:
            output.print_periods_text(search.periods(), zone)
        else:
            events = search.events() if around or not keys else iter(())
            if as_json:
                output.print_json(queries.in_order(search.values(), events), zone)
            else:
                values = search.values(repeats_after_gap=not around)
                output.print_text(queries.in_order(values, output.fold_locks(events)), zone)


def _parse_every(text: str) -> int:
    every_ms = parse_duration(text)
    if not every_ms or every_ms > _EVERY_MAX_MS:
        fail(f"'{text}' is no period: write --every 15m, 1h, 1d or 1w, up to 366d")
    return every_ms


def _times(sql: Connection, since: str, until: str, around: str, zone: tzinfo | None) -> _Times:
    now_ms = wall_ms()
    extent = queries.extent(sql, now_ms)
    latest_ms = max(now_ms, extent.end_ms)  # After a wrong clock, rows lie in the future.
    if around:
        middle_ms = parse_time(around, now_ms, zone)
        since_ms = max(0, middle_ms - _AROUND_MS)
        until_ms = middle_ms + _AROUND_MS
    else:
        until_ms = parse_time(until, now_ms, zone, since) if until else latest_ms
        if since:
            since_ms = parse_time(since, now_ms, zone)
        else:  # the last recorded day
            last_ms = min(now_ms, until_ms, extent.end_ms)
            since_ms = max(last_ms - DAY_MS, min(extent.first_ms, last_ms))
    until_ms = min(until_ms, latest_ms)
    if since_ms > until_ms:
        fail("this period begins in the future, or after its end: check the times")

    may_be_running = latest_ms - extent.confirmed_ms < _UNSAVED_MS
    values_until_ms = min(until_ms, extent.confirmed_ms) if may_be_running else until_ms
    return _Times(since_ms, until_ms, values_until_ms)


def _write_chart(search: _Search, patterns: list[str], file: str) -> None:
    kind = Path(file).suffix[1:].lower()
    if kind not in ("png", "svg", "pdf"):
        fail(f"cannot draw to {file}: end its name with .png, .svg or .pdf")
    chart = import_extra("raftnow.tools.admin.history.chart", "chart")
    values = search.gaps_and_skips() if search.every_ms else search.values()
    periods = search.periods() if search.every_ms else ()
    rows = queries.in_order(values, search.events())
    with _reporting_write_error(file):
        image = chart.draw(rows, *search.bounds, search.zone, kind, patterns, periods, progress)
        files.write(file, image, private=True)
    progress(f"the chart is in {file}")


def _write_spreadsheet(search: _Search, file: str) -> None:
    if Path(file).suffix.lower() != ".xlsx":  # It might be a key, or the history itself.
        fail(f"cannot write a spreadsheet to {file}: end its name with .xlsx")
    if search.has_more_lines(tables.SHEET_ROWS_MAX):
        fail(tables.TOO_MANY_ROWS)
    with _reporting_write_error(file):
        files.write(file, tables.xlsx(*search.table(), search.zone), private=True)
    progress(f"the spreadsheet is in {file}")


@contextlib.contextmanager
def _reporting_write_error(file: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        fail(f"cannot write {file}: {files.cause(error)}")
