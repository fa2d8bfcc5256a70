"""CSV export of frames and notes."""

import csv
import datetime
import io
from collections.abc import Iterable, Iterator

from raftnow.host_ui.client.protocol.client import ReceivedFrame
from raftnow.host_ui.client.text.printing import printable
from raftnow.host_ui.model.history import frames
from raftnow.host_ui.model.history.recording import Note, Recording
from raftnow.host_ui.model.history.timeline import History

COLUMNS = ["utc", "seconds", *frames.NAMES, "note"]
_EPOCH = datetime.datetime(1970, 1, 1)


def frames_csv(source: Recording | History) -> Iterator[bytes]:
    """Yield a header with the COLUMNS, then one CSV line per frame or note."""
    first_ms = None
    yield _encode_row(COLUMNS)
    for item in source.items():
        if not isinstance(item, ReceivedFrame | Note):
            continue
        if first_ms is None:
            first_ms = item.at_ms

        utc = _EPOCH + datetime.timedelta(milliseconds=item.at_ms + source.wall_ms)
        seconds = (item.at_ms - first_ms) / 1000
        row: dict[str, object] = {
            "utc": utc.isoformat(timespec="milliseconds") + "Z",
            "seconds": f"{seconds:.3f}",
        }
        if isinstance(item, Note):
            row["note"] = item.text
        else:
            row |= frames.fields(item)
        yield _encode_row([row.get(name) for name in COLUMNS])


def _format_cell(cell: object) -> object:
    """Format a cell, escaping strings that a spreadsheet would evaluate as a formula."""
    if isinstance(cell, list):
        return " ".join(map(str, cell))
    if not isinstance(cell, str):
        return cell
    if cell.startswith(("=", "+", "@")):
        cell = "'" + cell
    return printable(cell)


def _encode_row(row: Iterable[object]) -> bytes:
    text = io.StringIO()
    csv.writer(text).writerow([_format_cell(cell) for cell in row])
    return text.getvalue().encode(errors="replace")
