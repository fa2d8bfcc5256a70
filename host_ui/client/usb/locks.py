"""Lock files. The operating system releases a lock however its process ends."""

import hashlib
import sys
from pathlib import Path
from typing import BinaryIO

import platformdirs


def shared_file(subject: str, suffix: str) -> Path:
    """Return the file that all of this user's processes use for `subject`, which is any string.

    Raises:
        OSError: The folder for such files cannot be created.
    """
    name = hashlib.sha256(subject.encode(errors="replace")).hexdigest()[:16]
    return platformdirs.user_state_path("raftnow", ensure_exists=True) / f"{name}.{suffix}"


def try_lock(path: Path) -> BinaryIO | None:
    """Lock `path` until the returned file is closed. Return None if it is locked already.

    Raises:
        OSError: The file cannot be created.
    """
    file = path.open("ab")
    try:
        if sys.platform == "win32":
            import msvcrt

            msvcrt.locking(file.fileno(), msvcrt.LK_NBLCK, 1)
        else:
            import fcntl

            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except (BlockingIOError, PermissionError):
        file.close()
        return None
    return file
