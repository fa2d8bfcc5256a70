"""The history as a table with a column for each key: CSV for programs, XLSX for spreadsheets."""

import codecs
import csv
import io
import sys
import tempfile
from collections.abc import Iterable, Iterator, Sequence
from datetime import tzinfo
from itertools import groupby
from typing import TYPE_CHECKING, NamedTuple

from raftnow.client.errors import UserError
from raftnow.client.text.printing import printable, without_formula
from raftnow.client.text.store_text import Key, Value, value_text
from raftnow.tools.admin.history.output import period_note, row_text
from raftnow.tools.admin.history.periods import Period
from raftnow.tools.admin.history.queries import GAP, VALUE, Row
from raftnow.tools.admin.history.times import local

if TYPE_CHECKING:
    from xlsxwriter.worksheet import Worksheet

_OWN_COLUMNS = "time", "unix_s", "note"
SHEET_ROWS_MAX = 1_048_576  # Excel's limit, with the header
_SHEET_KEYS_MAX = 16_384 - len(_OWN_COLUMNS)
TOO_MANY_ROWS = (
    f"a spreadsheet has at most {SHEET_ROWS_MAX:,} rows: choose a shorter period, or fewer rows"
    " with --every 1h"
)


class Line(NamedTuple):
    """A line of the table: all `values` at `at_ms`, and a `note` on what is not known."""

    at_ms: int
    note: str
    values: dict[Key, Value]


def lines_of_rows(rows: Iterable[Row]) -> Iterator[Line]:
    """Yield a line for each time in `rows`."""
    values: dict[Key, Value] = {}
    for at_ms, same_time in groupby(rows, lambda row: row.at_ms):
        note = ""
        for row in same_time:
            if row.kind == VALUE:
                values[row.key] = row.value
            else:
                note = row_text(row)
            if row.kind == GAP:
                values.clear()
        yield Line(at_ms, note, values.copy())


def lines_of_periods(periods: Iterable[Period]) -> Iterator[Line]:
    for period in periods:
        values = {key: summary.value for key, summary in period.summaries.items()}
        yield Line(period.at_ms, period_note(period), values)


def _header(keys: Sequence[Key]) -> list[str]:
    """Return the names of the columns. A key that is named like one of ours gets a prefix."""
    names: list[str] = list(_OWN_COLUMNS)
    for key in keys:
        name = key
        if key in _OWN_COLUMNS:
            while name in keys:
                name = f"key {name}"
        names.append(name)
    return names


def print_csv(lines: Iterable[Line], keys: Sequence[Key], zone: tzinfo | None) -> None:
    escape = printable if sys.stdout.isatty() else str

    def cell(value: Value) -> Value:
        if isinstance(value, str):
            return without_formula(escape(value))
        return value_text(value) if isinstance(value, bool | bytes) else value

    # Excel needs the byte order mark. The quotes keep a semicolon or a tab from ending a cell.
    out = codecs.getwriter("utf-8-sig")(sys.stdout.buffer)
    table = csv.writer(out, quoting=csv.QUOTE_NONNUMERIC)
    table.writerow(map(cell, _header(keys)))
    for line in lines:
        moment = f"{local(line.at_ms, zone):%Y-%m-%d %H:%M:%S}"
        cells = [cell(line.values.get(key)) for key in keys]
        table.writerow([moment, line.at_ms / 1000, line.note, *cells])


def xlsx(lines: Iterable[Line], keys: Sequence[Key], zone: tzinfo | None) -> bytes:
    """Return a workbook with typed cells, which read the same in every locale.

    Raises:
        UserError: There are more lines or keys than a sheet can have.
        OSError: There is no room for its temporary files.
    """
    from xlsxwriter import Workbook  # Only this output waits for its import.
    from xlsxwriter.exceptions import FileCreateError

    if len(keys) > _SHEET_KEYS_MAX:
        raise UserError(
            f"a spreadsheet has room for {_SHEET_KEYS_MAX:,} keys, and these are {len(keys):,}:"
            " name fewer, or choose a shorter period"
        )
    data = io.BytesIO()
    # The rows wait in a temporary file, which must not outlast an error.
    with tempfile.TemporaryDirectory() as folder:
        options = {"constant_memory": True, "tmpdir": folder, "nan_inf_to_errors": True}
        options["use_zip64"] = True  # It takes effect only beyond 2 GB.
        try:
            with Workbook(data, options) as book:
                sheet = book.add_worksheet("history")
                time_format = book.add_format({"num_format": "yyyy-mm-dd hh:mm:ss"})
                sheet.set_column(0, 0, 20, time_format)
                sheet.set_column(1, 1, 16, book.add_format({"num_format": "0.000"}))
                sheet.set_column(2, 2, 30)
                sheet.set_column(3, 3 + len(keys), 14)
                sheet.freeze_panes(1, 1)
                for column, name in enumerate(_header(keys)):
                    _write_cell(sheet, 0, column, name)

                for row, line in enumerate(lines, 1):
                    if row == SHEET_ROWS_MAX:
                        raise UserError(TOO_MANY_ROWS)
                    moment = local(line.at_ms, zone).replace(tzinfo=None)  # A cell has no zone.
                    sheet.write_datetime(row, 0, moment, time_format)
                    cells = [line.at_ms / 1000, line.note or None, *map(line.values.get, keys)]
                    for column, value in enumerate(cells, 1):
                        _write_cell(sheet, row, column, value)
        except FileCreateError as error:
            raise error.args[0] from None  # the OSError that it wraps
    return data.getvalue()


def _write_cell(sheet: Worksheet, row: int, column: int, value: Value) -> None:
    """Write `value` with its own type. `sheet.write` would make formulas and links of text."""
    if isinstance(value, bool):
        sheet.write_boolean(row, column, value)
    elif isinstance(value, int | float):
        sheet.write_number(row, column, value)
    elif isinstance(value, bytes):
        sheet.write_string(row, column, value_text(value))
    elif value is not None:
        sheet.write_string(row, column, value)
