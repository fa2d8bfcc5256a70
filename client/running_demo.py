"""Detection of a running demo, and the paths of its files, for commands that connect to it.

A demo locks a file beside its cluster file. The operating system releases that lock when the
process ends, even after a crash. Unlike a request to the demo, the lock also works if the demo is
slow to answer.
"""

from pathlib import Path
from typing import BinaryIO

from raftnow.client import file_locks
from raftnow.client.errors import UserError
from raftnow.client.paths import DATA, USER_DATA

# Not in a clone, so that every copy of raftnow finds the demo, whichever of them has started it.
CLUSTER_FILE = USER_DATA / "demo" / "cluster.toml"
RECORDINGS = DATA / "recordings"
HOST = "127.0.0.1"


class DemoError(UserError):
    """The demo cannot run. The message says what to do."""


def mark_running(cluster_file: Path) -> BinaryIO:
    """Make `is_running(cluster_file)` true, until the returned file is closed."""
    return file_locks.lock(cluster_file.with_suffix(".lock"))


def is_running(cluster_file: Path) -> bool:
    """Return whether the demo of `cluster_file` is running, even if it is busy or suspended."""
    path = cluster_file.with_suffix(".lock")
    try:
        return path.exists() and file_locks.is_locked(path)
    except OSError:
        return False  # This user could not have started a demo there.
