"""Patches to the firmware: changed modules that arrive by radio and replace those in the image.

A patch arrives and is saved like an app (firmware.apps.app_files). Its first name is
that of the firmware that it is for. The others are modules, by their path inside the package, like
"raft/log".
"""

import builtins
import sys
from hashlib import sha256

from raftnow.firmware.apps import app_files
from raftnow.firmware.source_hashes import HASHES
from raftnow.firmware.storage.files import Files

_PACKAGE = "raftnow."

installed = 0  # the number of the patch that this node runs with


def firmware_name(hashes):
    """The name of the firmware whose sources have these `hashes`."""
    return str(app_files.number_of(sha256(hashes).digest()))


def install(number):
    """Import the modules of patch `number`, before anything else imports those in the image.

    Returns what the node saves as its patch: `number`; 0 if the file is not whole; -number if the
    patch is for another firmware."""
    global installed
    files = Files()
    if not app_files.is_intact(files, number):
        return 0
    names = app_files.mount(files, number)
    if names[0] != firmware_name(HASHES):
        app_files.unmount()
        return -number
    usual_import = builtins.__import__

    def import_patched(name, *others):
        path = name[len(_PACKAGE) :].replace(".", "/")
        if name.startswith(_PACKAGE) and path in names and name not in sys.modules:
            package, _, module = name.rpartition(".")
            sys.modules[name] = usual_import(path)
            usual_import(package)
            setattr(sys.modules[package], module, sys.modules.pop(path))
        return usual_import(name, *others)

    # Patched modules may import each other, and modules in the image may import them.
    builtins.__import__ = import_patched
    for name in names[1:]:
        import_patched(_PACKAGE + name.replace("/", "."))
    builtins.__import__ = usual_import
    app_files.unmount()
    installed = number
    return number


def status():
    """What a client is told: the number of the installed patch (u32), then the source hashes."""
    return installed.to_bytes(4, "little") + HASHES
