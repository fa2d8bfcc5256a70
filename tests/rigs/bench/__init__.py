"""Benchmarks of the protocol in the simulator: `make bench`, docs/reference/benchmarks.md.

report.py lists and runs them. They use the cluster in cluster.py. A benchmark
returns the rows of a table, each {column: value}. Its docstring is the table's caption.
"""
