"""Firmware patches: changed modules that are deployed by radio and override those in the image.

A patch is transferred and stored like an app (firmware.apps.app_files). The first name in its
header identifies the firmware that it applies to. The other names are module paths within the
package, such as "raft/log".
"""

import builtins
import sys
from hashlib import sha256

from raftnow.firmware.apps import app_files
from raftnow.firmware.source_hashes import HASHES
from raftnow.firmware.storage.files import Files

_PACKAGE = "raftnow."

installed = 0  # number of the patch in use


def firmware_name(hashes):
    """Return the name that identifies the firmware with these source `hashes`."""
    return str(app_files.number_of(sha256(hashes).digest()))


def install(number):
    """Import the modules of patch `number`. Call this before the originals are imported.

    Returns:
        The value to persist as the node's patch: `number` on success, 0 if the file is missing or
        damaged, or -number if the patch is for a different firmware.
    """
    global installed
    files = Files()
    if not app_files.is_intact(files, number):
        return 0
    names = app_files.mount(files, number)
    if names[0] != firmware_name(HASHES):
        app_files.unmount()
        return -number
    original_import = builtins.__import__

    def import_patched(name, *others):
        path = name[len(_PACKAGE) :].replace(".", "/")
        if name.startswith(_PACKAGE) and path in names and name not in sys.modules:
            package, _, module = name.rpartition(".")
            sys.modules[name] = original_import(path)
            original_import(package)
            setattr(sys.modules[package], module, sys.modules.pop(path))
        return original_import(name, *others)

    # Patched modules may import each other, and modules in the image may import them.
    builtins.__import__ = import_patched
    for name in names[1:]:
        import_patched(_PACKAGE + name.replace("/", "."))
    builtins.__import__ = original_import
    app_files.unmount()
    installed = number
    return number


def status():
    """Return the answer to a FIRMWARE poll: the installed patch's number (u32), source hashes."""
    return installed.to_bytes(4, "little") + HASHES
