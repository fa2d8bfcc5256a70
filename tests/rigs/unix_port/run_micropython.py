"""Run MicroPython in this process: `python -I -S run_micropython.py WHEEL ARGUMENTS...`.

WHEEL is the folder of the package `micropython_run`.
"""

import sys

_wheel, *_arguments = sys.argv[1:]
sys.path.append(_wheel)
import micropython_run  # noqa: E402

sys.exit(micropython_run.run_main(["micropython", *_arguments]))
