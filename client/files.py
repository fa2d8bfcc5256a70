"""File helpers: reading hand-edited text, and writing owner-only files."""

import contextlib
import os
import pathlib
import sys
import time
from functools import partial

# The default size limit of `read_text`, in bytes. No hand-edited file is as large.
TEXT_MAX = 16_000_000
# How long `replace` waits for a reader.
_READER_S = 2


def read_text(path: str | os.PathLike[str], bytes_max: int = TEXT_MAX) -> str:
    """Read a UTF-8 file, stripping the byte order mark (BOM) that Notepad may write.

    Raises:
        OSError: If the file cannot be read.
        ValueError: If it is larger than `bytes_max` or not UTF-8. The message is meant for the
            user.
    """
    with open(path, "rb") as file:
        data = file.read(bytes_max + 1)
    if len(data) > bytes_max:
        raise ValueError(f"it has more than {bytes_max // 1000} KB: is it the right file?")
    try:
        return data.decode("utf-8-sig").replace("\r\n", "\n")
    except UnicodeDecodeError:
        raise ValueError("it is not UTF-8 text: save it as UTF-8") from None


def other_owner(path: pathlib.Path) -> str | None:
    """Return the name of a file's owner, unless that is this user or the one who has run sudo.

    Windows has no such owners. The result is also None if the file cannot be examined.
    """
    if sys.platform == "win32":
        return None
    user = os.geteuid()
    caller = os.environ.get("SUDO_UID") if user == 0 else None
    try:
        owner = path.stat().st_uid
    except OSError:
        return None
    if owner == user or str(owner) == caller:
        return None
    try:
        return path.owner()
    except KeyError:  # The owner has no account on this computer.
        return str(owner)


# Like `open`, but creates a new file that only its owner can read. Raises FileExistsError.
open_private = partial(open, mode="xb", opener=partial(os.open, mode=0o600))


def create(path: str | os.PathLike[str], data: bytes) -> None:
    """Write a new owner-only file durably. Raises OSError, and then leaves no partial file."""
    file = open_private(path)
    try:
        with file:
            file.write(data)
            file.flush()
            os.fsync(file.fileno())  # The caller may be about to erase the only other copy.
    except BaseException:
        os.unlink(path)
        raise
    _sync_folder_of(path)


def _sync_folder_of(path: str | os.PathLike[str]) -> None:
    """Make the name of a file durable. Windows and some file systems cannot sync a folder."""
    with contextlib.suppress(OSError):
        descriptor = os.open(pathlib.Path(path).parent, os.O_RDONLY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)


def replace(source: pathlib.Path, target: pathlib.Path) -> None:
    """Rename `source` to `target` atomically and durably. Raises OSError.

    On Windows, renaming fails while the USB link or a virus scanner briefly has `target` open.
    """
    end_s = time.monotonic() + _READER_S
    while True:
        try:
            os.replace(source, target)
            return _sync_folder_of(target)
        except PermissionError:
            if time.monotonic() >= end_s:
                raise
        time.sleep(0.02)


def save(folder: pathlib.Path, name: str, data: bytes) -> pathlib.Path:
    """Write `data` to a new owner-only file `name` in `folder`, and return its path.

    Use this for any file name that comes from a node: it prevents path traversal.

    Raises:
        ValueError: If `name` points outside the folder.
        OSError: If the file exists or cannot be written.
    """
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    folder.chmod(0o700)
    folder = folder.resolve()
    path = (folder / name.lstrip("/")).resolve()
    if folder not in path.parents:
        raise ValueError(f"{name!r} leads out of {folder}")
    path.parent.mkdir(parents=True, exist_ok=True)
    create(path, data)
    for parent in path.parents:  # Any of these folders may be new.
        _sync_folder_of(parent)
    return path
