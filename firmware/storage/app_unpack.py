"""Writing the files of an app's bundle (app_files) to the file system. Only such apps load this.

A file is written if it is missing, or differs from the one that this node wrote there last time.
So what an app saves stays, until a push or a rollback changes that file.

_RECORD has the stamp of each file that was written. Invariant: a file that has a stamp there is
missing, or began as that version. A power cut at any step therefore only repeats the writing.
"""

from raftnow.firmware.storage import app_files
from raftnow.firmware.storage.app_files import PREFIX, STAMP_DIGITS
from raftnow.raft.message import const

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from raftnow.firmware.interfaces import Files

_RECORD = PREFIX + "files"
# A file is written under this name in its own folder. If littlefs loses power while it moves a file
# to another folder, it cannot find other files until its next write.
_NEW = "raftnow-new"
_BLOCK = const(4096)  # a file that grows into a block erases it
_CHECKS = const(4)  # files that are looked up in one step


def unpack(files: "Files", number: int) -> "Iterator[None]":
    """Write the files of app `number`, in steps that erase at most one sector.

    Raises:
        OSError: The flash is full, or the app has put a file where a folder must be.
        ValueError, IndexError: The app's file is damaged.
    """
    app = app_files.load(files, number)
    try:
        at, count = app_files.AppFileSystem(app).files_at, 0
        stamps = (_read(files, _RECORD) or b"").split()
        while at < app.total:
            line = app.read_line(at)
            size, stamp, path = line.split(b" ", 2)
            at, path, count = at + len(line) + 1, str(path, "utf8"), count + 1
            if stamp not in stamps or _read(files, path, 0) is None:
                stamps = [old for old in stamps if old[:STAMP_DIGITS] != stamp[:STAMP_DIGITS]]
                stamps.append(stamp)
                yield from _replace(files, path, _chunks(app, at, int(size)), b" ".join(stamps))
            elif count % _CHECKS == 0:
                yield
            at += int(size)
    finally:
        app.close()


def _chunks(app: "app_files.AppFile", at: int, size: int) -> "Iterator[bytes]":
    while size:
        data = app.read(at)[:size]
        yield data
        at, size = at + len(data), size - len(data)


def _replace(
    files: "Files", path: str, chunks: "Iterable[bytes]", record: bytes
) -> "Iterator[None]":
    """Write a file and _RECORD. Whatever needs space comes first: a full flash changes nothing."""
    folder = ""
    for name in path.split("/")[:-1]:
        if files.make_folder(folder + name):
            yield
        folder += name + "/"
    yield from _write(files, folder + _NEW, chunks)
    yield from _write(files, PREFIX + _NEW, [record])
    if _read(files, path, 0) is not None:
        files.remove(path)
        yield
    files.rename(PREFIX + _NEW, _RECORD)
    yield
    files.rename(folder + _NEW, path)
    yield


def _write(files: "Files", path: str, chunks: "Iterable[bytes]") -> "Iterator[None]":
    file = files.open(path, "wb")
    try:
        for data in chunks:
            file.write(data)
            if file.tell() % _BLOCK < len(data):
                yield
        file.close()
    except OSError:
        files.remove(path)  # first, so that closing needs no space
        file.close()
        raise
    yield


def _read(files: "Files", path: str, size: int = -1) -> bytes | None:
    """Return up to `size` bytes of a file, or None if there is none."""
    try:
        file = files.open(path, "rb")
    except OSError:
        return None
    try:
        return file.read(size)
    finally:
        file.close()
