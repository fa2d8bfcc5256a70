"""Freezes raftnow into your own build of MicroPython: see docs/how-to/custom-firmware.md.

MicroPython's build runs this file in its folder, and provides `metadata`, `module` and `package`.
boot.py and main.py are not frozen: `raftnow flash` writes them, together with the board's config.
"""

import pathlib

metadata(description="A replicated key-value store for ESP32 boards: Raft over ESP-NOW.")

# A higher optimisation level would remove the assertions, which are the core's safety checks.
module("raftnow/__init__.py", opt=0)
for folder in ("raft", "firmware", "collector"):
    paths = pathlib.Path(folder).rglob("*.py")
    sources = [path for path in paths if path.name not in ("interfaces.py", "raw_node.py")]
    package("raftnow", files=sorted(source.as_posix() for source in sources), opt=0)
