"""Runs the tests as on computers that lack libraries, programs or fonts: `make bare`.

Only environment variables hide them, so this works on any Linux, and without root.
"""

import os
import subprocess
import tempfile
from collections.abc import Callable, Collection, Sequence
from pathlib import Path

from raftnow.client.errors import UserError
from raftnow.client.paths import ROOT
from tests.rigs.flaky.campaign import ON_ALL_CORES, PYTEST

FONTS = "fonts-dejavu-core"
ALL_PROGRAMS = "all programs"
# The library in each of the viewer's Debian packages.
LIBRARIES = {
    "libegl1": "libEGL.so.1",
    "libgl1": "libGL.so.1",
    "libdbus-1-3": "libdbus-1.so.3",
    "libfontconfig1": "libfontconfig.so.1",
    "libglib2.0-0": "libglib-2.0.so.0",
    "libxkbcommon-x11-0": "libxkbcommon-x11.so.0",
    "libxcb-cursor0": "libxcb-cursor.so.0",
    "libxcb-icccm4": "libxcb-icccm.so.4",
    "libxcb-image0": "libxcb-image.so.0",
    "libxcb-keysyms1": "libxcb-keysyms.so.1",
    "libxcb-randr0": "libxcb-randr.so.0",
    "libxcb-render-util0": "libxcb-render-util.so.0",
    "libxcb-shape0": "libxcb-shape.so.0",
    "libxcb-xkb1": "libxcb-xkb.so.1",
    "libbrotli1": "libbrotlidec.so.1",
}
# What each computer lacks, and the marks of the tests to run on it. None has `cc`, whose tests
# take minutes.
COMPUTERS = {
    "container": ({"libxcb-icccm4", "cc", "git"}, "system"),
    "server": ({FONTS, "cc", "make", "mosquitto", "xauth"}, "system"),
    # All fast tests run here, in case one uses Qt without saying so.
    "empty": ({*LIBRARIES, FONTS, ALL_PROGRAMS}, "system or not slow"),
}
# Each computer also has these settings, none of which may reach a test.
ODD_SETTINGS = {
    "TZ": "NZST-12",
    "LC_ALL": "C",
    "PYTHONUTF8": "0",
    "DISPLAY": ":4711",
    "QT_QPA_PLATFORM": "wayland",
    "QT_SCALE_FACTOR": "3",
    "TERMINAL_WIDTH": "20",
    "GITHUB_ACTIONS": "true",  # Typer then colours its output.
    "http_proxy": "http://127.0.0.1:9",
}


def environment_without(hidden: Collection[str], folder: Path) -> dict[str, str]:
    """Return the environment of a process that finds nothing of `hidden`.

    Args:
        hidden: Keys of LIBRARIES, names of programs, FONTS or ALL_PROGRAMS.
        folder: An empty folder, which must outlive the process.
    """
    environment = dict(os.environ)

    # The dynamic loader finds these empty files first, and rejects them.
    for package in LIBRARIES.keys() & hidden:
        (folder / LIBRARIES[package]).touch()
    library_path = filter(None, (str(folder), os.environ.get("LD_LIBRARY_PATH")))
    environment["LD_LIBRARY_PATH"] = os.pathsep.join(library_path)

    (folder / "bin").mkdir()
    environment["PATH"] = str(folder / "bin")
    if ALL_PROGRAMS not in hidden:
        for name, program in _programs().items():
            if name not in hidden:
                (folder / "bin" / name).symlink_to(program)

    if FONTS in hidden:
        environment["XDG_DATA_DIRS"] = str(folder)
    return environment


def _programs() -> dict[str, Path]:
    """Return {name: path} of the programs on the PATH. As in a shell, the first folder wins."""
    folders = [Path(name).absolute() for name in os.get_exec_path() if os.path.isdir(name)]
    return {program.name: program for folder in reversed(folders) for program in folder.glob("*")}


def run(names: Sequence[str], paths: Sequence[str], on_progress: Callable[[str], object]) -> dict:
    """Run the tests in `paths`, or else all, on each of the COMPUTERS in `names`.

    Returns:
        The JSON report. `failed` has the command that repeats each failure.

    Raises:
        UserError: There is no such computer.
    """
    failed = []
    for name in names:
        if name not in COMPUTERS:
            raise UserError(f"there is no computer {name!r}: use one of {', '.join(COMPUTERS)}")
        hidden, marks = COMPUTERS[name]
        on_progress(f"{name}: without {', '.join(sorted(hidden))}")
        with tempfile.TemporaryDirectory() as folder:
            environment = environment_without(hidden, Path(folder)) | ODD_SETTINGS
            command = *PYTEST, *ON_ALL_CORES, "-m", marks, *paths
            if subprocess.call(command, cwd=ROOT, env=environment):
                failed.append(f"make bare NAME={name}")
    return {"ok": not failed, "computers": list(names), "failed": failed}
