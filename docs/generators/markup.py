"""Markdown helpers for the generated parts of the documentation."""

import re
from collections.abc import Iterable, Mapping
from pathlib import Path

_END = "<!-- end -->\n"


def table(heads: Iterable[str], rows: Iterable[Iterable[object]]) -> str:
    """Format a Markdown table."""
    heads = list(heads)
    lines = ["| " + " | ".join(heads) + " |", "|" + "---|" * len(heads)]
    lines += ["| " + " | ".join(str(cell) for cell in row) + " |" for row in rows]
    return "\n".join(lines) + "\n"


def link_documents(text: str) -> str:
    """Turn each path like docs/x/y.md in `text` into a Markdown link.

    The links are relative, and work on a page that lies in a subfolder of docs/.
    """
    return re.sub(r"docs/([\w/-]+\.md)", r"[\g<0>](../\1)", text)


def with_parts(path: Path, text: str, parts: Mapping[str, str]) -> str:
    """Return `text`, the document at `path`, with `parts` ({name: Markdown}) filled in.

    Raises:
        ValueError: The document has no marker for one of the parts.
    """
    for name, part in parts.items():
        begin = f"<!-- made from the code: {name} -->\n"
        head, found, rest = text.partition(begin)
        if not found:
            raise ValueError(f"{path.name} has no part '{name}': add its two comments")
        _old_part, _, tail = rest.partition(_END)
        text = head + begin + part + _END + tail
    return text
