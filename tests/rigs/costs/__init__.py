"""Generate the simulator's cost table from the official MicroPython image: `make costs`.

table.py           runs the workload, and writes tools/sim/timing/costs.json and old_board.json
workload.py        the simulated peers of the measured node, and what they make it do
busy_functions.py  writes tools/image/busy_functions.txt, before the table is measured
staleness.py       notices that the table no longer fits the firmware

store_times.py, with on_board/, times single operations on a full store, for `make ram`.
"""

import pathlib

# The cost table of a board whose clock has passed 2**30 ms. Only the benchmarks use it.
OLD_COSTS = pathlib.Path(__file__).with_name("old_board.json")
