"""Run a virtual board's MicroPython in this process, on simulated time.

    python -I -S run_board.py LIBRARY CHANNEL EPOLL SEED SLICE_US BOOT_TICKS MODULES ARGUMENTS...

LIBRARY is the interpreter. The five numbers are arguments of BoardClock. MODULES is a
file, or "". It is loaded into memory outside the heap, like frozen modules in a chip's flash, and
the script receives its address and size as its last two arguments.
"""

import ctypes
import os
import sys
from array import array

sys.path.append(os.path.join(os.path.dirname(__file__), "..", "..", ".."))
from tests.rigs.virtual.board_clock import BoardClock  # noqa: E402

_path = sys.argv[1]
_numbers = sys.argv[2:7]
_modules = sys.argv[7]
_arguments = sys.argv[8:]
if _modules:
    with open(_modules, "rb") as _file:
        _memory = array("B", _file.read())
    _arguments += map(str, _memory.buffer_info())
_library = ctypes.CDLL(_path)
_clock = BoardClock(_library, *map(int, _numbers))
_words = [b"micropython", *map(os.fsencode, _arguments)]
_argv = (ctypes.c_char_p * (len(_words) + 1))(*_words)
# ctypes releases the GIL for this call, which lets the clock's thread run.
sys.exit(_library.micropython_unix_main(len(_words), _argv))
