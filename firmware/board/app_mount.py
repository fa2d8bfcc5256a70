"""Putting the modules of a deployed app on `sys.path`, from its file or from the firmware image.

Boards load this module only when their app changes, and then unload it.
"""

import sys

import vfs

from raftnow.firmware.apps import app_files
from raftnow.firmware.flash.records import MODULES_FOLDER

TYPE_CHECKING = False
if TYPE_CHECKING:
    from raftnow.firmware.interfaces import Files


def mount(files: Files, number: int, free_bytes: int) -> tuple[list[str], bool]:
    """Make the modules of app `number` importable.

    An app is stored in flash as one bundle, which is read through the file system `files`. A module
    is imported from that bundle unless the same code is frozen into the firmware image.

    Frozen code is in folders that are named after the code's digest. Only the folders that this app
    lists are added to `sys.path`, so it can never import a module of another app.

    Returns:
        (module names, has_files). `has_files` is True if the bundle also contains data files, which
        must be unpacked before the app starts.

    Raises:
        MemoryError: The modules that are not frozen need more heap than `free_bytes`.
        OSError, ValueError: The bundle is missing or damaged.
    """
    # Get the digests of the frozen app code. Some images have no frozen app code.
    try:
        index = __import__(app_files.FROZEN)
        del sys.modules[app_files.FROZEN]
    except ImportError:
        index = None
    app = app_files.load(files, number)
    folder = app_files.AppFileSystem(app, index.DIGESTS if index else ())

    # Mount the bundle only if some of its modules are not frozen, and they fit into the heap.
    if 0 < folder.heap_bytes <= free_bytes:
        vfs.mount(folder, MODULES_FOLDER)
        sys.path.insert(0, MODULES_FOLDER)
    else:
        folder.umount()  # Closes the bundle.
        if folder.heap_bytes:  # Some modules are not frozen, and they do not fit.
            text = "%s.py must be flashed by USB: %d KB are not frozen, %d KB are free"
            raise MemoryError(text % (folder.names[0], folder.heap_bytes >> 10, free_bytes >> 10))
    for digest in folder.frozen:
        assert index is not None
        sys.path.insert(0, index.__path__ + "/" + digest)
    return folder.names, folder.files_at < app.total


def unmount(path: list[str]) -> None:
    """Undo `mount`, if it has succeeded. `path` is what `sys.path` was before."""
    sys.path[:] = path
    try:
        vfs.umount(MODULES_FOLDER)
    except OSError:
        pass
