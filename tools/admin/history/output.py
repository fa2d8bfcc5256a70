"""Prints rows of the history as text, JSON or CSV. None of these keeps the rows in memory."""

import codecs
import csv
import json
import sys
from collections.abc import Iterable, Sequence
from datetime import tzinfo
from itertools import groupby

from raftnow.client.text.printing import duration_text, echo, printable, without_formula
from raftnow.client.text.store_text import Key, Value, key_label, to_json, value_text
from raftnow.tools.admin.history.queries import GAP, SKIP, VALUE, Row
from raftnow.tools.admin.history.times import iso_time, local

_TIME = "%a %Y-%m-%d %H:%M:%S %Z"


def _text(row: Row) -> str:
    if row.kind == VALUE:
        return f"{key_label(row.key)} = {value_text(row.value)}"
    if row.kind == GAP:
        return f"no data for {duration_text(max(1, row.gap_ms / 1000))}"
    return "changes may be missing before this" if row.kind == SKIP else printable(str(row.value))


def print_text(rows: Iterable[Row], zone: tzinfo | None) -> None:
    """Print a line for each row. Skips that follow each other share one."""
    for kind, same in groupby(rows, lambda row: row.kind):
        for row in same:
            text = _text(row)
            if kind == SKIP and (more := max(enumerate(same, 1), default=None)):  # noqa: B031
                text += f", and {more[0]} more times up to {local(more[1].at_ms, zone):{_TIME}}"
            echo(f"{local(row.at_ms, zone):{_TIME}}  {kind:7} {text}")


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


def print_csv(rows: Iterable[Row], keys: Sequence[Key], zone: tzinfo | None) -> None:
    """Print a column for each of `keys`, and a row with all their values for each time."""
    escape = printable if sys.stdout.isatty() else str

    def cell(value: Value) -> Value:
        if isinstance(value, str):
            return without_formula(escape(value))
        return value_text(value) if isinstance(value, bool | bytes) else value

    # Excel needs the byte order mark. The quotes keep a semicolon or a tab from ending a cell.
    out = codecs.getwriter("utf-8-sig")(sys.stdout.buffer)
    table = csv.writer(out, quoting=csv.QUOTE_NONNUMERIC)
    table.writerow(["time", "unix_s", "note", *map(cell, keys)])
    cells: dict[Key, Value] = {}
    for at_ms, same in groupby(rows, lambda row: row.at_ms):
        note = ""
        for row in same:
            if row.kind == VALUE:
                cells[row.key] = cell(row.value)
            else:
                note = _text(row)
            if row.kind == GAP:
                cells.clear()
        moment = f"{local(at_ms, zone):%Y-%m-%d %H:%M:%S}"
        table.writerow([moment, at_ms / 1000, note, *map(cells.get, keys)])
