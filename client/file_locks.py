"""Lock files. The operating system releases a lock however its process ends.

They use filelock's `lock_descriptor`. Its class `FileLock` installs an audit hook, which would run
for each line of a simulated app.
"""

import contextlib
import hashlib
import time
from pathlib import Path
from typing import BinaryIO

import filelock
import platformdirs

_RETRY_S = 0.01


def shared_file(subject: str, suffix: str) -> Path:
    """Return the file that all of this user's processes use for `subject`, which is any string.

    Raises:
        OSError: The folder for such files cannot be created.
    """
    name = hashlib.sha256(subject.encode(errors="replace")).hexdigest()[:16]
    return platformdirs.user_state_path("raftnow", ensure_exists=True) / f"{name}.{suffix}"


def lock(path: Path) -> BinaryIO:
    """Wait until `path` is free, and lock it until the returned file is closed. Raises OSError."""
    while not (file := try_lock(path)):
        time.sleep(_RETRY_S)
    return file


def try_lock(path: Path) -> BinaryIO | None:
    """Like `lock`, but return None if `path` is locked already."""
    with contextlib.ExitStack() as stack:
        file = stack.enter_context(_open(path))
        if not filelock.lock_descriptor(file.fileno(), blocking=False):
            return None
        stack.pop_all()
    return file


def _open(path: Path) -> BinaryIO:
    try:
        return path.open("ab")
    except PermissionError:
        return path.open("rb")  # The file may be root's, after sudo. Only NFS needs write access.


def is_locked(path: Path) -> bool:
    """Return whether any process has locked `path`. Raises OSError."""
    # A probe takes the lock for a moment. Probes take turns, or one would see another as a holder.
    with lock(path.with_name(path.name + ".probe")):
        if file := try_lock(path):
            file.close()
    return file is None
