"""The sizes in ARCHITECTURE.md."""

import re
from collections.abc import Iterable
from pathlib import Path

from docs.generators.markup import table
from raftnow.tools.build import ROOT, firmware_files

DOCUMENT = ROOT / "ARCHITECTURE.md"
# (name, purpose, paths)
_OPTIONAL_PARTS = (
    (
        "Apps",
        "Run the user's code beside Raft, deliver it and the settings by radio, and roll them back",
        ("firmware/api/", "firmware/apps/", "firmware/board/board_runner.py"),
    ),
    (
        "Wi-Fi",
        "Join a router without disturbing the cluster, and be the MQTT gateway to Home Assistant",
        ("firmware/wifi/",),
    ),
    (
        "Relaying",
        "Repeat frames for a node that is out of the leader's range",
        ("firmware/node/relay.py", "firmware/node/uplink.py"),
    ),
    (
        "Services",
        "Leases for locks, keys that expire, channel changes, the time of day, fault injection",
        ("firmware/services/",),
    ),
)


def parts() -> dict[str, str]:
    """Return {name: Markdown} for the generated parts of ARCHITECTURE.md."""
    heart = re.findall(r"^\d+\. \[`(.+?)`\]", DOCUMENT.read_text(), re.M)
    # The sizes are rounded coarsely, so that an ordinary commit does not change them.
    sizes = (
        f"These twelve files have about {_size(_sources(heart), 1000)} lines of code, without"
        f" comments. All code for boards has about {_size(firmware_files().values(), 5000)}.\n"
    )
    rows = []
    for name, purpose, paths in _OPTIONAL_PARTS:
        places = ", ".join(f"`{path}`" for path in paths)
        rows.append((name, purpose, places, _size(_sources(paths), 500)))
    heads = "part", "what it is for", "mainly in", "lines there, about"
    return {"sizes": sizes, "optional parts": table(heads, rows)}


def _sources(paths: Iterable[str]) -> list[Path]:
    """Return the files at `paths`. A path that ends in a slash stands for a folder's board code."""
    files = []
    for path in paths:
        if path.endswith("/"):
            files += [file for file in firmware_files().values() if ROOT / path in file.parents]
        else:
            files.append(ROOT / path)
    return files


def _size(files: Iterable[Path], step: int) -> str:
    """Return the number of lines of code in `files`, rounded to a multiple of `step`."""
    count = 0
    for file in files:
        code = re.sub(r'""".*?"""', "", file.read_text(), flags=re.S)
        count += len(re.findall(r"^ *[^#\s]", code, re.M))
    return f"{round(count / step) * step:,}"
