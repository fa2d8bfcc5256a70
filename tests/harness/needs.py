"""Test dependencies beyond requirements/test.txt, declared as `@pytest.mark.needs("broker")`."""

import functools
import importlib
import importlib.util
import shutil
import sys
from collections.abc import Callable

import pytest

from raftnow.tools.image import images
from rigs import libraries, official_images
from rigs.docs.browsing import CHROMIUM
from rigs.interpreter import InterpreterMissing, library, micropython


def _qt() -> str | None:
    try:
        importlib.import_module("PyQt6.QtWidgets")
    except ImportError as error:
        return f"needs Qt: install the packages in host_ui/viewer/debian-packages.txt ({error})"
    return None


def _interpreter(find: Callable[[], object]) -> str | None:
    try:
        find()
    except InterpreterMissing as error:
        return str(error)
    return None


def _virtual_boards() -> str | None:
    return _interpreter(library) if sys.platform == "linux" else "needs Linux, for virtual boards"


def _images() -> str | None:
    if all(map(images.is_cached, images.KINDS.values())):
        return None
    return "needs the official MicroPython images: build/venv/bin/python -m rigs.official_images"


def _other_images() -> str | None:
    return "needs more MicroPython images: make images" if official_images.missing() else None


def _libraries() -> str | None:
    return None if libraries.are_fetched() else "needs MicroPython libraries: make libraries"


def _program(path: str | None, package: str) -> str | None:
    return None if path else "needs a system package: install " + package


def _browser() -> str | None:
    if importlib.util.find_spec("playwright") is None:
        return "needs playwright: 'make test-all' installs it"
    return _program(CHROMIUM, "chromium")


_CHECKS = {
    "qt": _qt,
    "micropython": lambda: _interpreter(micropython),
    "virtual boards": _virtual_boards,
    "images": _images,
    "other images": _other_images,
    "libraries": _libraries,
    "browser": _browser,
    "broker": lambda: _program(
        shutil.which("mosquitto") or shutil.which("mosquitto", path="/usr/sbin"), "mosquitto"
    ),
    "xvfb": lambda: _program(shutil.which("xvfb-run"), "xvfb"),
}


@functools.cache
def missing(need: str) -> str | None:
    """Return an installation hint for `need`, or None if it is available."""
    return _CHECKS[need]()


def skip_without(*needs: str) -> None:
    """Skip the current test or folder if one of `needs` is missing.

    All skips come from one source line, so pytest lists each reason only once.
    """
    for reason in filter(None, map(missing, needs)):
        pytest.skip(reason, allow_module_level=True)
