"""Safe terminal output. Strings from nodes, stores and files may contain control characters."""

import errno
import json
import os
import re
import shlex
import subprocess
import sys
from typing import TextIO

# The start of a quoted command that runs one of the programs which are installed with raftnow.
_COMMAND_START = re.compile(r"(?<=')(?=(raftnow|esptool|mpremote) )")


def printable(text: str) -> str:
    r"""Return `text` on one line, with control characters such as \n escaped."""
    return "".join(c if c.isprintable() else json.dumps(c)[1:-1] for c in text)


def node_label(node_id: int, name: str | None) -> str:
    """Return how a node is called in text: by its name or, if it has none, as `node 3`."""
    return printable(name) if name else f"node {node_id}"


def programs_under_make() -> str:
    """Return the folder of our programs if our Makefile has started this one, or else ""."""
    return os.environ.get("RAFTNOW_MAKE", "")


def with_program_paths(text: str) -> str:
    """Make the quoted commands in `text` work for a user of make, whose PATH may lack them."""
    folder = programs_under_make()
    return _COMMAND_START.sub(f"{folder}/", text) if folder else text


def echo(text: str, file: TextIO | None = None) -> None:
    """Print `text` with its control characters escaped, except for newlines.

    The text goes to standard output by default. If `file` is given, that file is also flushed.

    Raises:
        BrokenPipeError: The reader, such as `head`, has closed the pipe.
    """
    lines = map(printable, with_program_paths(text).split("\n"))
    try:
        print("\n".join(lines), file=file or sys.stdout, flush=file is not None)
    except OSError as error:
        if error.errno == errno.EINVAL:  # a closed pipe on Windows (python/cpython#79935)
            raise BrokenPipeError(errno.EPIPE, "Broken pipe") from None
        raise


def shell_words(*words: str) -> str:
    """Return `words` as the user must type them. Windows does not know single quotes."""
    return subprocess.list2cmdline(words) if sys.platform == "win32" else shlex.join(words)
