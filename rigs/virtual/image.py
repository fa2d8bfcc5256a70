"""Makes and changes the flash images of virtual boards.

A new image is blank, except for its partition table. MicroPython itself formats the file system and
copies the files, so they are exactly as on a real board.
"""

import hashlib
import itertools
import json
import os
import subprocess
from base64 import b64decode, b64encode
from collections.abc import Iterable, Sequence
from pathlib import Path

from mpremote.romfs import VfsRomWriter

from raftnow.tools.boards import partitions
from raftnow.tools.boards.partitions import PartitionEntry
from raftnow.tools.demo.running_demo import DemoError
from rigs.interpreter import micropython

HERE = Path(__file__).resolve().parent
LAYOUTS = {"raft": partitions.RAFTNOW, "stock": partitions.STOCK}
ENVIRONMENT = {
    "MICROPYPATH": "%s:.frozen" % HERE,
    "TZ": "UTC0",
    "HOME": os.devnull,  # else the prompt would save what was typed
}


class VirtualBoardError(DemoError):
    """An error that a user can solve; the text says how."""


def freeze(directory: Path, modules: dict[str, bytes]) -> Path:
    """Write `modules`, {"raftnow/raft/core.py": its .mpy}, to a ROMFS file in `directory`; returns
    its path. MicroPython runs the bytecode without copying it to its heap. Boards with the same
    modules share the file."""
    writer = VfsRomWriter()
    _add(writer, sorted((path.split("/"), data) for path, data in modules.items()))
    image = writer.finalise()
    path = Path(directory, hashlib.sha256(image).hexdigest()[:16] + ".romfs")
    if not path.exists():
        path.write_bytes(image)
    return path


def _add(writer, files):
    """Add `files` to the open folder: a sorted list of ([folder, folder, name], bytes)."""
    for name, inside in itertools.groupby(files, lambda file: file[0][0]):
        group = list(inside)
        if len(group[0][0]) == 1:
            writer.mkfile(name.replace(".py", ".mpy"), group[0][1])
            continue
        writer.opendir(name)
        _add(writer, [(path[1:], data) for path, data in group])
        writer.closedir()


def create(path: Path, files: dict | None = None, layout: str = "raft"):
    """Make a new image. `layout`: a key of LAYOUTS; `files`: as in update(). Without
    files, the board formats its file system when it first starts."""
    create_blank(path, LAYOUTS[layout])
    if files:
        update(path, files)


def create_blank(path: Path, table: Sequence[PartitionEntry]) -> None:
    """Write an erased flash with this partition table. The application takes no disk space."""
    with open(path, "wb") as image:
        image.write(b"\xff" * partitions.TABLE_ADDRESS + partitions.pack(table))
        for partition in partitions.with_file_system(table):
            if partition.type != partitions.TYPE_APP:
                image.seek(partition.address)
                image.write(b"\xff" * partition.size)


def read_partitions(path: Path) -> list[PartitionEntry]:
    """The partitions of an image as MicroPython sees them, including `vfs`."""
    with open(path, "rb") as image:
        image.seek(partitions.TABLE_ADDRESS)
        return partitions.with_file_system(partitions.unpack(image.read(partitions.TABLE_BYTES)))


def update(path: Path, files: dict, remove: Iterable[str] = ()):
    """Write `files` to an existing image: {path on the board: bytes, text, or Path of a file here}.
    Delete those in `remove`."""
    put = {}
    for target, content in files.items():
        if isinstance(content, os.PathLike):
            content = Path(content).read_bytes()
        put[target] = b64encode(content.encode() if isinstance(content, str) else content).decode()
    _run(path, put, list(remove))


def read(path: Path, target: str) -> bytes:
    """Read a file from the image. VirtualBoardError if it does not exist."""
    return b64decode(_run(path, get=target))


def _run(path, put=(), remove=(), get=""):
    """Let MicroPython do this; returns the last line that it prints."""
    request = {"image": str(path), "put": dict(put), "remove": remove, "get": get}
    request["partitions"] = read_partitions(path)
    done = subprocess.run(
        micropython("-X", "heapsize=4M", HERE / "installer.py", HERE / "fakes"),
        input=json.dumps(request),
        env=os.environ | ENVIRONMENT,
        capture_output=True,
        text=True,
        timeout=120,
    )
    lines = (done.stdout + done.stderr).strip().splitlines() or [""]
    if done.returncode:
        raise VirtualBoardError("the image %s could not be changed: %s" % (path, lines[-1]))
    return lines[-1]
