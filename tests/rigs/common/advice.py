"""Finds the command lines in a message."""

import re
from pathlib import Path

from raftnow.tools.cli.common import cluster_words
from raftnow.tools.cli.main import MODULES

# The start of a command line that takes --cluster, in a quote or at the end of a sentence.
ADVICE = rf"(?:'|: |/)raftnow (?!demo|play|replay|lesson|check|app add)(?:{'|'.join(MODULES)})\b"


def misdirected_commands(output: str, file: Path | None) -> list[str]:
    """Return the command lines in `output` that would not act on the cluster of `file`."""
    lines = re.findall(ADVICE + "[^'\n]*", output.replace(cluster_words(file), "THE_FILE"))
    return [line for line in lines if not line.endswith(" THE_FILE")]
