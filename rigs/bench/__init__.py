"""Benchmarks of the protocol in the simulator: `make bench`, docs/benchmarks.md.

benchmarks.py, layouts.py   the measurements
cluster.py                  the simulated cluster that they use
goals.py, report.py         compare the results with our goals, and print them
"""
