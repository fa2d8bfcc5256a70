"""Firmware with a bug from the mutant catalogue, for checking that a test detects it."""

import shutil
from pathlib import Path

from raftnow.tools.build import FOLDERS, ROOT
from rigs.mutants.campaign import catalogue


def mutated_firmware(name: str, folder: Path) -> Path:
    """Copy the firmware to `folder` with the mutant `name` applied, and return `folder`."""
    for each in FOLDERS:
        shutil.copytree(ROOT / each, folder / each)
    shutil.copy(ROOT / "boot.py", folder)
    [mutant] = (mutant for mutant in catalogue() if mutant.name == name)
    for file, text in mutant.texts().items():
        (folder / file).write_text(text, "utf-8")
    return folder
