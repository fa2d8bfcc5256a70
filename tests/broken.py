"""Firmware with one line removed, for checking that a test detects the bug."""

import shutil

from raftnow.tools.build import FOLDERS, ROOT

# The line in firmware/storage/journal.py that writes log entries to flash.
ENTRIES_ARE_KEPT = "self._append(_ENTRIES, end - _HEAD)"


def without(line, module, folder):
    """Copy the firmware to `folder` without `line` in firmware/`module`.py; return `folder`."""
    for name in FOLDERS:
        shutil.copytree(ROOT / name, folder / name)
    shutil.copy(ROOT / "boot.py", folder)
    path = folder / "firmware" / (module + ".py")
    text = path.read_text()
    assert text.count(line) == 1
    path.write_text(text.replace(line, "pass"))
    return folder
