"""Build the install page. It shares Pyodide with the demo page in the sibling folder `try`:

python -m rigs.docs.install_page build/site/install
"""

import json
import shutil
import sys
import zipfile
from pathlib import Path

from raftnow.tools import build
from raftnow.tools.build import ROOT
from raftnow.tools.image import firmware, images
from rigs.docs import demo_page

PAGE = ROOT / "tools" / "install"
OURS = ("boot.py", "tools/app", "tools/image", "tools/boards", "tools/install")
# Packages that tools/boards imports. esptool cannot be imported without those of its command line.
PACKAGES = ("esptool", "mpremote", "pyserial", "esp-pylib", "intelhex")
PACKAGES += ("rich-click", "click", "rich", "tzdata")


def make(folder: Path) -> None:
    """Build the page, without its firmware images, in the new `folder`."""
    shutil.copytree(PAGE, folder, ignore=shutil.ignore_patterns("*.py", "__pycache__"))
    demo_page.pack(folder / "install.zip", OURS, PACKAGES)
    python = json.loads((folder.parent / "try" / "source.json").read_text())["bytes"]
    size = python + (folder / "install.zip").stat().st_size
    (folder / "source.json").write_text(json.dumps({"bytes": size}))


def add_images(folder: Path) -> None:
    """Write the official images and the compiled firmware to the new `folder`.

    The page freezes the firmware into an image, together with the user's app.
    """
    folder.mkdir()
    for kind in images.KINDS.values():
        (folder / firmware.file_name("official", kind)).write_bytes(images.get(kind).data)
    add_firmware(folder, build.modules())


def add_firmware(folder: Path, modules: dict[str, bytes]) -> None:
    """Write the compiled `modules` for the page to `folder`."""
    with zipfile.ZipFile(folder / "firmware.zip", "w", zipfile.ZIP_DEFLATED) as archive:
        for path, data in modules.items():
            archive.writestr(path, data)


if __name__ == "__main__":
    target = Path(sys.argv[1])
    shutil.rmtree(target, ignore_errors=True)
    make(target)
    add_images(target / "images")
