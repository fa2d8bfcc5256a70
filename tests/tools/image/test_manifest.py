"""People who build their own MicroPython get the same modules and partitions as in our image."""

import re
import runpy

from raftnow.client.paths import ROOT
from raftnow.tools import build
from raftnow.tools.image import partitions

# The numbers behind the type and subtype names in ESP-IDF's partition tables.
NAMES = {"app": 0, "data": 1, "factory": 0, "phy": 1, "nvs": 2}


def test_manifest_freezes_the_modules_of_our_image_with_their_assertions(monkeypatch):
    # Run manifest.py with fakes of MicroPython's manifest functions. The fakes fill `frozen` with
    # {path on the board: (source file, optimization level)}.
    frozen = {}

    def module(path, opt):
        frozen["/" + path] = (ROOT / path).resolve(), opt

    def package(path, files, opt):
        for file in files:
            module(path + "/" + file, opt)

    monkeypatch.chdir(ROOT)
    functions = {"metadata": lambda description: None, "module": module, "package": package}
    runpy.run_path("manifest.py", functions)
    ours = build.firmware_files()

    module_paths = ours.keys() - build.start_files()
    # Optimization level 0 keeps the assertions.
    assert frozen == {path: (ours[path].resolve(), 0) for path in module_paths}


def test_documented_partition_table_is_ours():
    text = (ROOT / "docs" / "how-to" / "custom-firmware.md").read_text()
    # A row is: label, type, subtype, offset, size. In `partitions`, the label comes last.
    rows = re.findall(r"^ +(\w+), +(\w+), +(\w+), +(0x\w+), +(0x\w+)$", text, re.M)
    documented = []
    for label, *fields in rows:
        numbers = [NAMES[field] if field in NAMES else int(field, 16) for field in fields]
        documented.append((*numbers, label))

    assert documented == list(partitions.RAFTNOW)
