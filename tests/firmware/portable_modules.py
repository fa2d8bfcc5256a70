"""The list of the portable test modules, for the tests that run them on MicroPython."""

from raftnow.tools.build import ROOT

PORTABLE = ROOT / "tests" / "portable"
# Maps the name of each module, such as "raft.test_wire", to the number of its tests.
MODULES = {
    f"{path.parent.name}.{path.stem}": path.read_text().count("\ndef test_")
    for path in sorted(PORTABLE.glob("*/test_*.py"))
}
