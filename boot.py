"""The first file that MicroPython runs. It decides whether to enter safe mode.

In safe mode, main.py does not start the firmware, and the board stays at the REPL
(docs/how-to/troubleshooting.md).

Nothing here may raise, or MicroPython would skip main.py, which reads `safe_mode`.
"""

import sys

safe_mode = True
path = sys.path[:]
try:
    # Searching these two folders would slow down each import (see supervisor.run).
    sys.path[:] = [folder for folder in path if folder not in ("", "/lib")]
    from raftnow.firmware.board import supervisor

    safe_mode = supervisor.needs_safe_mode()
except BaseException as error:
    try:
        print("raftnow: safe mode, the firmware does not start: 'raftnow flash' repairs it")
        sys.print_exception(error)
        with open("raftnow-boot.log", "w") as log:
            sys.print_exception(error, log)
    except BaseException:
        pass
finally:
    # Restore the path for the REPL. After a soft reset by mpremote, the REPL starts right after
    # this file, without main.py.
    sys.path[:] = path
