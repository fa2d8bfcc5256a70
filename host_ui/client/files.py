"""Reads files that people edit, and writes files that only their owner may read."""

import os
import pathlib
from functools import partial

TEXT_MAX = 16_000_000  # bytes: no person edits more


def read_text(path, bytes_max=TEXT_MAX):
    """The text of a UTF-8 file, without the byte order mark (BOM) that Notepad may write.

    Raises OSError; ValueError with a sentence if it is longer than `bytes_max`, or not UTF-8.
    """
    with open(path, "rb") as file:
        data = file.read(bytes_max + 1)
    if len(data) > bytes_max:
        raise ValueError("it has more than %d KB: is it the right file?" % (bytes_max // 1000))
    try:
        return data.decode("utf-8-sig").replace("\r\n", "\n")
    except UnicodeDecodeError:
        raise ValueError("it is not a text in UTF-8: save it as one") from None


# As `open`: creates a new file that only its owner may read. Raises FileExistsError.
open_private = partial(open, mode="xb", opener=partial(os.open, mode=0o600))


def save(folder: pathlib.Path, name: str, data: bytes) -> pathlib.Path:
    """Write `data` to the new file `name` in `folder`; only their owner may read them. Returns the
    path.

    A name that comes from a node must be saved this way. Raises ValueError if it leads out of the
    folder, OSError if the file exists or cannot be written.
    """
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    folder.chmod(0o700)
    folder = folder.resolve()
    path = (folder / name.lstrip("/")).resolve()
    if folder not in path.parents:
        raise ValueError("%r leads out of %s" % (name, folder))
    path.parent.mkdir(parents=True, exist_ok=True)
    with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
        file.write(data)
    return path
