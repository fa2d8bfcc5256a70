"""Operations on a running cluster by radio, through a client's `Link`.

status.py    reports cluster health, with advice
fault_tolerance.py   finds how many voters may fail, for status.py
radio.py     reports link quality between the nodes
backup.py    backs up and restores the store
removal.py   removes a dead node from the cluster and its file
push.py      sends an app or settings to the nodes
settings.py  compares the nodes' settings with the cluster file, and changes them
"""

from collections.abc import Iterator


def table(rows: list[list]) -> Iterator[str]:
    """Format `rows` as lines with right-aligned columns."""
    widths = [max(len(str(cell)) for cell in column) for column in zip(*rows, strict=True)]
    for row in rows:
        cells = [str(cell).rjust(width) for width, cell in zip(widths, row, strict=True)]
        yield "  ".join(cells).rstrip()
