"""Benchmarks of the protocol in the simulator: `make bench`, docs/reference/benchmarks.md.

chip.py, benchmarks.py, layouts.py   the measurements
relay.py, locks.py                   those of relaying and of locks
placements.py                        the spread of the main ones when code moves in flash
catching_up.py                       those of snapshots in a cluster that is in use
housekeeping.py, sleeping.py         those of file writes, a missing router, and apps that sleep
cluster.py, viewer.py                the simulated cluster that they use, and a host that watches it
goals.py, report.py                  compare the results with our goals, and print them
"""
