"""Creation and editing of the flash images of virtual boards.

A new image is blank except for its partition table. MicroPython itself formats the file system and
copies the files, so the result is the same as on a real board.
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

from raftnow.client.running_demo import DemoError
from raftnow.tools import build
from raftnow.tools.image import partitions
from raftnow.tools.image.partitions import PartitionEntry
from tests.rigs.unix_port.interpreter import installed_micropython

HERE = Path(__file__).resolve().parent
_ON_BOARD = HERE / "on_board"
_PORTABLE = HERE.with_name("portable")
# Stands in for the module of tools.image.bluetooth.
_BLUETOOTH = "_bluetooth_memory.py"
_BLUETOOTH_SOURCE = b"import esp32\nrelease, is_released = esp32._bluetooth_memory()"

# The official images have this table on all chips. It begins as ours does, with NVS and PHY data.
STOCK = (*partitions.RAFTNOW[:2], partitions.STOCK_APPLICATION)
LAYOUTS = {"raft": partitions.RAFTNOW, "stock": STOCK}
_SECTOR_BYTES = 4096
ENVIRONMENT = {
    "MICROPYPATH": f"{_ON_BOARD}:{_PORTABLE}:.frozen",
    "TZ": "UTC0",
    # An unusable home folder keeps the REPL from writing a history file.
    "HOME": os.devnull,
}


class VirtualBoardError(DemoError):
    """A problem with virtual boards that the user can fix. The message says how."""


def freeze(directory: Path, modules: dict[str, bytes]) -> Path:
    """Write `modules`, {"raftnow/raft/core.py": .mpy data}, to a ROMFS file, and return its path.

    MicroPython runs the bytecode in place, without copying it to its heap. Boards with the same
    modules share one file in `directory`.
    """
    modules = modules | {_BLUETOOTH: build.compiled(_BLUETOOTH, _BLUETOOTH_SOURCE)}
    writer = VfsRomWriter()
    _add_files(writer, sorted((path.split("/"), data) for path, data in modules.items()))
    image = writer.finalise()
    path = Path(directory, hashlib.sha256(image).hexdigest()[:16] + ".romfs")
    if not path.exists():
        path.write_bytes(image)
    return path


def _add_files(writer: VfsRomWriter, files: list[tuple[list[str], bytes]]) -> None:
    """Add `files` to the writer's current folder, creating subfolders as needed.

    `files` is a sorted list of (the parts of a path, the file's content).
    """
    # Group the files by the first part of their path, which names a file or a subfolder.
    for name, inside in itertools.groupby(files, lambda file: file[0][0]):
        group = list(inside)
        first_path, first_data = group[0]
        is_file = first_path == [name]
        if is_file:
            writer.mkfile(name.replace(".py", ".mpy"), first_data)
            continue
        writer.opendir(name)
        _add_files(writer, [(path[1:], data) for path, data in group])
        writer.closedir()


def create(path: Path, files: dict | None = None, layout: str = "raft") -> None:
    """Create an image with the partition table LAYOUTS[layout], and add `files` (see `update`).

    Without files, the board formats its file system on its first boot.
    """
    create_blank(path, LAYOUTS[layout])
    if files:
        update(path, files)


def create_blank(path: Path, table: Sequence[PartitionEntry]) -> None:
    """Write the image of an erased flash with this partition table.

    Of an application partition, only the first sector is written. The rest is a hole in the file,
    which takes no disk space. The erased header names no chip, so `raftnow flash` keeps the
    board's firmware.
    """
    with open(path, "wb") as image:
        image.write(b"\xff" * partitions.TABLE_ADDRESS + partitions.pack(table))
        for partition in partitions.with_file_system(table):
            is_application = partition.type == partitions.TYPE_APP
            image.seek(partition.address)
            image.write(b"\xff" * (_SECTOR_BYTES if is_application else partition.size))


def read_partitions(path: Path) -> list[PartitionEntry]:
    """Return the partitions of an image as MicroPython sees them, including `vfs`."""
    with open(path, "rb") as image:
        image.seek(partitions.TABLE_ADDRESS)
        return partitions.with_file_system(partitions.unpack(image.read(partitions.TABLE_BYTES)))


def update(path: Path, files: dict, remove: Iterable[str] = ()) -> None:
    """Edit the file system of an existing image.

    Args:
        path: The image file.
        files: The files to write, as {path on the board: bytes, string or Path on the host}.
        remove: The paths to delete.
    """
    put = {}
    for target, content in files.items():
        if isinstance(content, os.PathLike):
            content = Path(content).read_bytes()
        if isinstance(content, str):
            content = content.encode()
        put[target] = b64encode(content).decode()
    _run_installer(path, put, list(remove))


def read(path: Path, target: str) -> bytes:
    """Read a file from the image. Raise VirtualBoardError if it does not exist."""
    return b64decode(_run_installer(path, get=target))


def _run_installer(
    path: Path, put: dict[str, str] | None = None, remove: Sequence[str] = (), get: str = ""
) -> str:
    """Run installer.py on the image, and return the last line of its output."""
    request = {
        "image": str(path),
        "put": put or {},
        "remove": remove,
        "get": get,
        "partitions": read_partitions(path),
    }
    process = subprocess.run(
        installed_micropython("-X", "heapsize=4M", _ON_BOARD / "installer.py", _ON_BOARD / "fakes"),
        input=json.dumps(request),
        env=os.environ | ENVIRONMENT,
        capture_output=True,
        text=True,
        timeout=120,
    )
    lines = (process.stdout + process.stderr).strip().splitlines() or [""]
    if process.returncode:
        raise VirtualBoardError(f"the image {path} could not be changed: {lines[-1]}")
    return lines[-1]
