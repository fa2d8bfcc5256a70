"""Finds the portable tests: those of board code, which run on both CPython and MicroPython."""

import re

from raftnow.client.paths import ROOT

_TESTS = ROOT / "tests"
# The core's tests are portable, and so are those in a folder that is named after one in firmware/.
_LAYERS = [path.parent.name for path in sorted(ROOT.glob("firmware/*/__init__.py"))]
FOLDERS = [_TESTS / "raft", *(_TESTS / "firmware" / layer for layer in _LAYERS)]
HELPERS = _TESTS / "support" / "portable"

# Maps the name of each module, such as "raft.test_wire", to the names of its tests.
MODULES = {
    ".".join(path.relative_to(_TESTS).with_suffix("").parts): re.findall(
        r"^def (test_\w+)", path.read_text("utf-8"), re.MULTILINE
    )
    for folder in FOLDERS
    for path in sorted(folder.glob("test_*.py"))
}
# These modules, their helpers, and the packages that contain them.
FILES = [path for folder in (*FOLDERS, HELPERS) for path in sorted(folder.glob("*.py"))]
FILES += [_TESTS / package / "__init__.py" for package in ("", "firmware", "support")]
