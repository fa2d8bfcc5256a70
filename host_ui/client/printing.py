"""Prints to a terminal. Texts of nodes, stores and files may contain control codes for it."""

import json
import sys
from typing import TextIO


def printable(text: str) -> str:
    """`text` on one line; control codes are written out, such as \\n."""
    return "".join(c if c.isprintable() else json.dumps(c)[1:-1] for c in text)


def echo(text: str, file: TextIO | None = None) -> None:
    """Print `text`, which may have several lines, to standard output, or unbuffered to `file`."""
    lines = map(printable, text.split("\n"))
    print("\n".join(lines), file=file or sys.stdout, flush=file is not None)
