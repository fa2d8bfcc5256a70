"""The command line that starts MicroPython's Unix port on this host.

`make test MICROPYTHON=path` chooses another interpreter than the installed one. Virtual boards keep
the installed one, because they load it as a library in order to replace its clock.
"""

import importlib.util
import os
import pathlib
import platform
import shutil
import sys

VARIABLE = "RAFTNOW_MICROPYTHON"
_LAUNCHER = pathlib.Path(__file__).with_name("run_micropython.py")
_ROOT = pathlib.Path(__file__).parents[3]
_COMPUTERS = ("linux", "x86_64"), ("darwin", "arm64")  # those for which it has a wheel


class InterpreterMissing(ImportError):
    """MicroPython is not installed on this host."""


def library() -> pathlib.Path:
    """Return the shared library that contains the interpreter.

    Raises:
        InterpreterMissing: The package with the interpreter is not installed.
    """
    wheel = importlib.util.find_spec("micropython_run")
    if wheel is None or wheel.origin is None:
        raise InterpreterMissing(f"needs MicroPython{_how_to_install()}")
    return pathlib.Path(wheel.origin)


def _how_to_install() -> str:
    if (sys.platform, platform.machine()) not in _COMPUTERS:
        return ", which has a wheel only for Linux on a PC, and for a Mac with Apple silicon"
    needed = (_ROOT / ".python-version").read_text("utf-8").strip()
    running = f"{sys.version_info[0]}.{sys.version_info[1]}"
    if running == needed:
        return ": run 'make setup FOR=test'"
    return (
        f", which has no wheel for Python {running}: install Python {needed}, and add"
        f" PYTHON=python{needed} to your make command"
    )


def chosen_path() -> str | None:
    """Return the absolute path of the interpreter that the user has chosen, if any.

    Raises:
        InterpreterMissing: There is no such program.
    """
    name = os.environ.get(VARIABLE)
    if not name:
        return None
    path = shutil.which(os.path.expanduser(name))
    if path is None:
        raise InterpreterMissing(
            f"MICROPYTHON={name} is not a program: give the path of MicroPython's Unix port"
        )
    return os.path.abspath(path)


def micropython(*arguments: object) -> list[str]:
    """Return the command that runs MicroPython with `arguments`. Raises InterpreterMissing."""
    if path := chosen_path():
        return [path, *map(str, arguments)]
    return installed_micropython(*arguments)


def installed_micropython(*arguments: object) -> list[str]:
    """Return the command that runs the pip-installed MicroPython, which virtual boards use.

    Unlike `micropython`, this function ignores the user's choice of interpreter.
    """
    launch = [sys.executable, "-I", "-S", str(_LAUNCHER), str(library().parent)]
    return [*launch, *map(str, arguments)]
