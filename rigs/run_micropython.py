"""Runs MicroPython in this process: `python -I -S run_micropython.py WHEEL MODULES ARGUMENTS...`.

WHEEL is the folder of the package `micropython_run`. MODULES is a file, or "". It is put into
memory outside the heap, like frozen modules in a chip's flash. The program gets its address and
size as its last arguments."""

import sys
from array import array

_wheel, _modules, *_arguments = sys.argv[1:]
sys.path.append(_wheel)
from micropython_run import run_main  # noqa: E402

if _modules:
    with open(_modules, "rb") as _file:
        _memory = array("B", _file.read())
    _arguments += map(str, _memory.buffer_info())
sys.exit(run_main(["micropython", *_arguments]))
