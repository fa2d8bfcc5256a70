"""Run MicroPython in this process: `python -I -S run_micropython.py WHEEL MODULES ARGUMENTS...`.

WHEEL is the folder of the package `micropython_run`. MODULES is a file, or "". It is loaded into
memory outside the heap, like frozen modules in a chip's flash, and the script receives its address
and size as its last two arguments.

SIGUSR2 raises KeyboardInterrupt between two bytecodes, as Ctrl-C does on a chip. The Unix port's
own SIGINT handler raises it immediately, even inside the garbage collector, which leaves the heap
locked.
"""

import ctypes
import signal
import sys
from array import array

_wheel, _modules, *_arguments = sys.argv[1:]
sys.path.append(_wheel)
import micropython_run  # noqa: E402

_interrupt = ctypes.CDLL(micropython_run.__file__).mp_sched_keyboard_interrupt
ctypes.CDLL(None).signal(signal.SIGUSR2, _interrupt)
signal.siginterrupt(signal.SIGUSR2, True)

if _modules:
    with open(_modules, "rb") as _file:
        _memory = array("B", _file.read())
    _arguments += map(str, _memory.buffer_info())
sys.exit(micropython_run.run_main(["micropython", *_arguments]))
