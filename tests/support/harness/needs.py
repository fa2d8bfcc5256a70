"""Test dependencies beyond requirements/test.txt, declared as `@pytest.mark.needs("broker")`."""

import ctypes
import functools
import importlib
import importlib.util
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

import pytest

from raftnow.client.paths import ROOT
from tests.rigs.downloads import libraries, official_images, other_images
from tests.rigs.unix_port.interpreter import InterpreterMissing, library, micropython

_INSTALL_QT = "install the packages in host_ui/viewer/debian-packages.txt"
OLDEST_COMMIT = "82fc050c"  # An update must work from the firmware of this commit.
_FONT_FILES = ("DejaVuSans.ttf", "DejaVuSans-Bold.ttf")


def _check_qt() -> str | None:
    try:
        importlib.import_module("PyQt6.QtWidgets")
    except ImportError as error:
        return f"needs Qt: {_INSTALL_QT} ({error})"
    return None


def _check_x11() -> str | None:
    """Load Qt's plugin for X11, which needs more libraries than importing Qt does."""
    if sys.platform != "linux":
        return "needs Linux, for X11"
    if hint := missing("qt"):
        return hint
    from PyQt6.QtCore import QLibraryInfo

    plugins = QLibraryInfo.path(QLibraryInfo.LibraryPath.PluginsPath)
    try:
        ctypes.CDLL(f"{plugins}/platforms/libqxcb.so")
    except OSError as error:
        return f"needs Qt's libraries for X11: {_INSTALL_QT} ({error})"
    return None


@functools.cache
def font_files() -> list[Path]:
    """Return all files of the font in which the tests draw text, or none."""
    for folder in (os.environ.get("XDG_DATA_DIRS") or "/usr/local/share:/usr/share").split(":"):
        found = {file.name: file for file in Path(folder, "fonts").rglob("*.ttf")}
        if all(name in found for name in _FONT_FILES):
            return [found[name] for name in _FONT_FILES]
    return []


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


def _check(is_there: object, hint: str) -> str | None:
    return None if is_there else "needs " + hint


def _check_program(program: str, package: str = "") -> str | None:
    return _check(shutil.which(program), f"{program} on the PATH: install {package or program}")


def _succeeds(*command: str | Path) -> bool:
    return subprocess.run(command, capture_output=True).returncode == 0


def _check_executable_files() -> str | None:
    is_forbidden = os.statvfs(tempfile.gettempdir()).f_flag & getattr(os, "ST_NOEXEC", 0)
    return _check(not is_forbidden, "to run temporary files: set TMPDIR to a folder without noexec")


def _check_compiler() -> str | None:
    source = ROOT / "tests/rigs/chip/counter.c"
    return (
        _check_program("cc", "gcc")
        or _check(_succeeds("cc", "-fsyntax-only", source), "C's headers: install libc6-dev")
        or missing("executable files")
    )


def _check_package(module: str) -> str | None:
    return _check(importlib.util.find_spec(module), f"{module}: 'make test-all' installs it")


def _check_git() -> str | None:
    if hint := _check_program("git"):
        return hint
    listed = subprocess.run(["git", "ls-files", "Makefile"], cwd=ROOT, capture_output=True).stdout
    return _check(listed, "a git repository that belongs to you: get raftnow with 'git clone'")


def _check_history() -> str | None:
    return missing("git") or _check(
        _succeeds("git", "-C", ROOT, "cat-file", "-e", OLDEST_COMMIT),
        f"the commit {OLDEST_COMMIT}: run 'git fetch --unshallow'",
    )


# Each check returns an installation hint, or None if the dependency is available.
PROGRAMS = {
    "bash": lambda: _check_program("bash"),
    "broker": lambda: _check_program("mosquitto"),
    "compiler": _check_compiler,
    "coreutils": lambda: _check_program("cp", "coreutils"),
    "git": _check_git,
    "make": lambda: _check_program("make"),
    "prometheus": lambda: _check_program("promtool", "prometheus") or _check_program("prometheus"),
    "xvfb": lambda: _check_program("xvfb-run", "xvfb") or _check_program("xauth"),
}
SYSTEM = PROGRAMS | {
    "qt": _check_qt,
    "x11": _check_x11,
    "font": lambda: _check(font_files(), "the font DejaVu Sans: install fonts-dejavu-core"),
}
_CHECKS = SYSTEM | {
    "linux": lambda: _check(sys.platform == "linux", "Linux"),
    "micropython": lambda: _check_interpreter(micropython),
    "executable files": _check_executable_files,
    "virtual boards": _check_virtual_boards,
    "history": _check_history,
    "images": lambda: _check(
        not official_images.missing_images(), "MicroPython's images: make images"
    ),
    "other images": lambda: _check(
        not other_images.missing_images(), "other builds of MicroPython: make other-images"
    ),
    "libraries": lambda: _check(libraries.are_fetched(), "MicroPython libraries: make libraries"),
    "website": lambda: _check_package("zensical"),
}


def of(test: pytest.Item) -> set[str]:
    """Return the needs that `test` declares."""
    return {need for marker in test.iter_markers("needs") for need in marker.args}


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
