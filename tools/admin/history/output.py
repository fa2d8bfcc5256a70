"""Prints the history as text or JSON. Neither keeps the rows in memory."""

import json
from collections import deque
from collections.abc import Iterable, Iterator
from datetime import tzinfo
from itertools import groupby

from raftnow.client.text.printing import duration_text, echo, printable
from raftnow.client.text.store_text import Key, Value, key_label, to_json, value_text
from raftnow.tools.admin.history.periods import LAST, MEAN, SECONDS_TRUE, Period, Summary
from raftnow.tools.admin.history.queries import GAP, SKIP, VALUE, Row
from raftnow.tools.admin.history.times import MINUTE_MS, iso_time, local

_RETAKEN_MS = 5 * MINUTE_MS  # A lock that is free for no longer than this gets one line.


def _time_text(at_ms: int, zone: tzinfo | None) -> str:
    return f"{local(at_ms, zone):%a %Y-%m-%d %H:%M:%S %Z}"


def _gap_text(gap_ms: int) -> str:
    return f"no data for {duration_text(max(1, gap_ms / 1000))}"


def row_text(row: Row) -> str:
    if row.kind == VALUE:
        return f"{key_label(row.key)} = {value_text(row.value)}"
    if row.kind == GAP:
        return _gap_text(row.gap_ms)
    if row.kind == SKIP:
        return "changes may be missing before this"
    return printable(str(row.value))


def period_note(period: Period) -> str:
    """Return what is not known of `period`, or ""."""
    notes = []
    if period.gap_ms:
        notes.append(_gap_text(period.gap_ms))
    if period.has_skips:
        notes.append("changes may be missing")
    return ", and ".join(notes)


def fold_locks(events: Iterable[Row]) -> Iterator[Row]:
    """Yield `events`, with one for a lock that is lost and soon taken, as in a crash loop."""
    waiting: deque[Row] = deque()  # the latest events, of which a release may still change
    releases: dict[str, Row] = {}  # by the name of the lock
    for event in events:
        while waiting and event.at_ms - waiting[0].at_ms > _RETAKEN_MS:
            yield waiting.popleft()
        lock = event.subject if event.kind == "lock" else None
        release = releases.pop(lock.name, None) if lock else None
        if lock and not lock.state:
            releases[lock.name] = event
        elif lock and release and release in waiting:
            free_for = duration_text(max(1, (event.at_ms - release.at_ms) / 1000))
            text = f"{release.value} for {free_for}, then {lock.node} does"
            waiting[waiting.index(release)] = release._replace(value=text)
            continue
        waiting.append(event)
    yield from waiting


def print_text(rows: Iterable[Row], zone: tzinfo | None) -> None:
    """Print a line for each row. Skips that follow each other share one."""

    def print_line(row: Row, text: str) -> None:
        echo(f"{_time_text(row.at_ms, zone)}  {row.kind:7} {text}")

    for kind, same in groupby(rows, lambda row: row.kind):
        if kind == SKIP:
            print_line(*_fold_skips(same, zone))
        else:
            for row in same:
                print_line(row, row_text(row))


def _fold_skips(skips: Iterator[Row], zone: tzinfo | None) -> tuple[Row, str]:
    """Return the first of `skips`, and a text for all of them."""
    first = next(skips)
    last = first
    more = 0
    for skip in skips:
        last = skip
        more += 1
    others = f", and {more} more times up to {_time_text(last.at_ms, zone)}" if more else ""
    return first, row_text(first) + others


def print_json(rows: Iterable[Row], zone: tzinfo | None) -> None:
    for row in rows:
        fields: dict[str, Value] = {"time": iso_time(row.at_ms, zone), "kind": row.kind}
        if row.kind == VALUE:
            fields |= {"key": row.key, "value": row.value}
        elif row.kind == GAP:
            fields["seconds"] = row.gap_ms / 1000
        elif row.kind != SKIP:
            fields["text"] = row.value
        echo(json.dumps(fields, default=to_json))


def _summary_text(key: Key, summary: Summary) -> str:
    value = summary.value
    if summary.measure == LAST or not isinstance(value, float):
        return f"{key_label(key)} = {value_text(value)}"
    if summary.measure == SECONDS_TRUE:
        # A brief pulse must not look like none.
        return f"{key_label(key)} true for {duration_text(max(1, value) if value else 0)}"
    number = f"{value:.0f}" if abs(value) >= 100_000 else f"{value:.6g}"  # without an exponent
    return f"{key_label(key)} = {number}"


def print_periods_text(periods: Iterable[Period], zone: tzinfo | None) -> None:
    for period in periods:
        values = ", ".join(_summary_text(*item) for item in period.summaries.items())
        note = period_note(period)
        text = f"{values} ({note})" if values and note else values or note or "no value"
        echo(f"{_time_text(period.at_ms, zone)}  {text}")


def print_periods_json(periods: Iterable[Period], zone: tzinfo | None) -> None:
    for period in periods:
        by_measure: dict[str, dict[Key, Value]] = {MEAN: {}, SECONDS_TRUE: {}, LAST: {}}
        for key, summary in period.summaries.items():
            by_measure[summary.measure][key] = summary.value
        fields = {
            "time": iso_time(period.at_ms, zone),
            "kind": "period",
            "seconds": period.length_ms / 1000,
            "gap_seconds": period.gap_ms / 1000,
            "has_skips": period.has_skips,
        }
        echo(json.dumps(fields | by_measure, default=to_json))
