"""Generate the simulator's cost table from the official MicroPython image: `make costs`.

table.py      runs the workload, and writes tools/sim/timing/costs.json
workload.py   the simulated peers of the measured node, and what they make it do
staleness.py  notices that the table no longer fits the firmware

store_times.py and store_on_chip.py time single operations on a full store, for `make ram`.
"""
