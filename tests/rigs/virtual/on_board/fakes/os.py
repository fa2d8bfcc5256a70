"""Fake `os` module of the ESP32: littlefs only, and no host access (no system, no getenv)."""

import builtins
import io
import sys
from collections import namedtuple

import _chip
import uos as _host
from uos import (  # noqa: F401
    VfsFat,
    VfsLfs2,
    chdir,
    getcwd,
    mkdir,
    mount,
    remove,
    rename,
    rmdir,
    sep,
    stat,
    statvfs,
    umount,
    unlink,
)

_Uname = namedtuple("", ("sysname", "nodename", "release", "version", "machine"))
_IS_C5 = _chip.settings.get("is_c5")
_MACHINE = "ESP32C5 module with ESP32C5" if _IS_C5 else "Generic ESP32 module with ESP32"


def ilistdir(*path: str) -> object:
    """List a folder, hiding the frozen modules, which are not files on a chip."""
    return (entry for entry in _host.ilistdir(*path) if entry[0] != ".frozen")


def listdir(*path: str) -> list:
    return [entry[0] for entry in ilistdir(*path)]


def urandom(n: int) -> bytes:
    return _host.urandom(n) if n else b""


def sync() -> None:
    """Do nothing, as on a chip with littlefs: only flush() or close() makes a file durable."""


def uname() -> tuple:
    return _Uname(
        "esp32",
        "esp32",
        "1.27.0",
        "v1.27.0 on 2025-12-09",
        _MACHINE,
    )


_second = None  # a second console


class _BothConsoles(io.IOBase):
    def write(self, data: bytes) -> int:
        """Write to the console, and to the second console if `dupterm` has set one."""
        sys.stdout.write(data)
        if _second is not None:
            try:
                _second.write(data.replace(b"\n", b"\r\n"))
            except MemoryError:
                # On a chip, `print` needs no heap, so it must not fail here either.
                pass
        return len(data)


_print = print
_both = _BothConsoles()
builtins.print = lambda *values, file=_both, **options: _print(*values, file=file, **options)


def dupterm(stream: io.IOBase | None = None, index: int = 0) -> io.IOBase | None:
    """Set the second console.

    It gets a copy of all that is printed. Its input is read by `dupterm_notify`.
    """
    global _second
    previous = _second
    _second = stream
    return previous


def dupterm_notify(stream: io.IOBase | None) -> None:
    """Read the second console. Only Ctrl-C has an effect: the supervisor sends an interrupt."""
    typed = bytearray(1)
    if _second is not None and _second.readinto(typed) and typed == b"\x03":
        _chip.tell({"ctrl_c": True})
