"""Freezes raftnow into your own build of MicroPython: see docs/how-to/custom-firmware.md.

MicroPython's build runs this file in its folder, and provides `metadata`, `module` and `package`.
boot.py and main.py are not frozen: `raftnow flash` writes them, together with the board's config.
"""

import pathlib

metadata(description="A replicated key-value store for ESP32 boards: Raft over ESP-NOW.")

# A higher optimisation level would remove the assertions, which are the core's safety checks.
module("raftnow/__init__.py", opt=0)
for folder in ("raft", "firmware", "collector"):
    unused = {pathlib.Path(folder, "interfaces.py"), pathlib.Path("raft", "raw_node.py")}
    sources = set(pathlib.Path(folder).rglob("*.py")) - unused
    package("raftnow", files=sorted(source.as_posix() for source in sources), opt=0)
