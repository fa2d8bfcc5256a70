"""Build the install page. It shares Pyodide with the demo page in the sibling folder `try`:

python -m rigs.docs.install_page build/site/install
"""

import json
import shutil
import sys
from pathlib import Path

from raftnow.tools.boards import firmware, images
from raftnow.tools.build import ROOT
from rigs.docs import demo_page

PAGE = ROOT / "tools" / "install"
OURS = ("boot.py", "tools/boards", "tools/cluster", "tools/install")
# Packages that tools/boards imports. esptool cannot be imported without those of its command line.
PACKAGES = ("esptool", "mpremote", "pyserial", "esp-pylib", "intelhex")
PACKAGES += ("rich-click", "click", "rich")


def make(folder: Path) -> None:
    """Build the page, without its firmware images, in the new `folder`."""
    shutil.copytree(PAGE, folder, ignore=shutil.ignore_patterns("*.py", "__pycache__"))
    demo_page.pack(folder / "install.zip", OURS, PACKAGES)
    python = json.loads((folder.parent / "try" / "source.json").read_text())["bytes"]
    size = python + (folder / "install.zip").stat().st_size
    (folder / "source.json").write_text(json.dumps({"bytes": size}))


def add_images(folder: Path) -> None:
    """Write the firmware images for all chips to the new `folder`: ours, and the official ones as a
    fallback for boards that do not boot with ours.
    """
    folder.mkdir()
    for kind in images.KINDS.values():
        official = images.get(kind)
        for start, image in ("official", official), ("raftnow", firmware.firmware_image(official)):
            (folder / firmware.file_name(start, kind)).write_bytes(image.data)


if __name__ == "__main__":
    target = Path(sys.argv[1])
    shutil.rmtree(target, ignore_errors=True)
    make(target)
    add_images(target / "images")
