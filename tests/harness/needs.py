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


def _check_qt() -> str | None:
    try:
        importlib.import_module("PyQt6.QtWidgets")
    except ImportError as error:
        return f"needs Qt: install the packages in host_ui/viewer/debian-packages.txt ({error})"
    return None


def _check_interpreter(find: Callable[[], object]) -> str | None:
    try:
        find()
    except InterpreterMissing as error:
        return str(error)
    return None


def _check_virtual_boards() -> str | None:
    if sys.platform != "linux":
        return "needs Linux, for virtual boards"
    return _check_interpreter(library)


def _check_images() -> str | None:
    if all(map(images.is_cached, images.KINDS.values())):
        return None
    return "needs the official MicroPython images: build/venv/bin/python -m rigs.official_images"


def _check_other_images() -> str | None:
    return (
        "needs more MicroPython images: make images" if official_images.missing_images() else None
    )


def _check_libraries() -> str | None:
    return None if libraries.are_fetched() else "needs MicroPython libraries: make libraries"


def _check_program(path: str | None, package: str) -> str | None:
    return None if path else "needs a system package: install " + package


def _check_browser() -> str | None:
    if importlib.util.find_spec("playwright") is None:
        return "needs playwright: 'make test-all' installs it"
    return _check_program(CHROMIUM, "chromium")


# Each check returns an installation hint, or None if the dependency is available.
_CHECKS = {
    "qt": _check_qt,
    "micropython": lambda: _check_interpreter(micropython),
    "virtual boards": _check_virtual_boards,
    "images": _check_images,
    "other images": _check_other_images,
    "libraries": _check_libraries,
    "browser": _check_browser,
    "broker": lambda: _check_program(
        shutil.which("mosquitto") or shutil.which("mosquitto", path="/usr/sbin"), "mosquitto"
    ),
    "xvfb": lambda: _check_program(shutil.which("xvfb-run"), "xvfb"),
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
