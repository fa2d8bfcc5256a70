"""Detection of a running demo, and the paths of its files, for commands that connect to it.

A demo locks a file beside its cluster file. The operating system releases that lock when the
process ends, even after a crash. Unlike a request to the demo, the lock also works if the demo is
slow to answer.
"""

import sys
from pathlib import Path
from typing import BinaryIO

from raftnow.host_ui.client.errors import UserError
from raftnow.tools.build import DATA, USER_DATA

# Not in a clone, so that every copy of raftnow finds the demo, whichever of them has started it.
CLUSTER_FILE = USER_DATA / "demo" / "cluster.toml"
RECORDINGS = DATA / "recordings"
HOST = "127.0.0.1"


class DemoError(UserError):
    """The demo cannot run. The message says what to do."""


def mark_running(cluster_file: Path) -> BinaryIO:
    """Make `is_running(cluster_file)` true, until the returned file is closed."""
    lock_file = cluster_file.with_suffix(".lock").open("wb")
    if sys.platform != "win32":
        import fcntl

        fcntl.flock(lock_file, fcntl.LOCK_EX)
    return lock_file


def is_running(cluster_file: Path) -> bool:
    """Return whether the demo of `cluster_file` is running, even if it is busy or suspended."""
    path = cluster_file.with_suffix(".lock")
    try:
        if sys.platform == "win32":
            # Fails while the demo runs, because Windows cannot delete an open file.
            path.unlink()
        else:
            import fcntl

            with path.open("rb") as lock_file:
                # Fails while the demo holds its exclusive lock.
                fcntl.flock(lock_file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except FileNotFoundError:
        return False
    except (BlockingIOError, PermissionError):
        return True
    return False  # The file was left behind by a demo that has ended.
