"""Firmware with some lines removed, for checking that a test detects the bug."""

import shutil

from raftnow.tools.build import FOLDERS, ROOT

# The lines in firmware/storage/journal.py that write log entries and the applied index to flash.
# From the applied index, a node would notice that entries are missing.
ENTRIES_ARE_KEPT = "self._append(_ENTRIES, end - _HEAD)", "self._append(_APPLIED, 4)"


def without(lines, module, folder):
    """Copy the firmware to `folder` without `lines` in firmware/`module`.py; return `folder`."""
    for name in FOLDERS:
        shutil.copytree(ROOT / name, folder / name)
    shutil.copy(ROOT / "boot.py", folder)
    path = folder / "firmware" / (module + ".py")
    text = path.read_text()
    for line in lines:
        assert text.count(line) == 1
        text = text.replace(line, "pass")
    path.write_text(text)
    return folder
