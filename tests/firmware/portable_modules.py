"""The list of the portable test modules, for the tests that run them on MicroPython."""

from raftnow.tools.build import ROOT

PORTABLE = ROOT / "tests" / "portable"
# The number of tests in each module, by a name such as "raft.test_wire".
MODULES = {
    f"{path.parent.name}.{path.stem}": path.read_text().count("\ndef test_")
    for path in sorted(PORTABLE.glob("*/test_*.py"))
}
