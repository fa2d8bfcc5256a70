"""The code in the project's Markdown documents."""

import re
from pathlib import Path


def python_files(document: Path) -> dict[str, str]:
    """Return {file name: source} for a document's Python, diff and titled JSON blocks.

    The file name is the block's `title`. For a diff, the source is the text after the change.
    """
    blocks = re.findall(
        r'^ *```(python|diff|json(?= title))(?: title="(.*?)")?\n(.*?)^ *```',
        document.read_text(),
        re.M | re.S,
    )
    files = {}
    for number, (language, name, source) in enumerate(blocks):
        if language == "diff":
            # Drop the removed lines, and the first column ("+" or " ") of the others.
            source = "\n".join(line[1:] for line in source.split("\n") if line[:1] != "-")
        files[name or f"block{number}.py"] = source
    return files
