"""Compare two builds of mpy-cross: `python -m tests.rigs.downloads.same_bytecode PROGRAM`.

The package on PyPI is a third party's build of MicroPython's compiler, and its output runs on every
board. An independent build of the same release must compile the firmware to the same bytes.
"""

import sys
from unittest.mock import patch

import mpy_cross

from raftnow.tools import build


def differing_modules(program: str) -> list[str]:
    """Return the modules of the firmware that `program` compiles to other bytes than ours."""
    ours = build.modules()
    build.compiled.cache_clear()
    try:
        with patch.object(mpy_cross, "mpy_cross", program):
            theirs = build.modules()
    finally:
        build.compiled.cache_clear()
    return [name for name in ours if ours[name] != theirs[name]]


if __name__ == "__main__":
    if names := differing_modules(sys.argv[1]):
        sys.exit(f"{sys.argv[1]} compiles these modules differently: {', '.join(names)}")
    print("both builds of mpy-cross give the same firmware")
