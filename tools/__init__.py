"""Host tools. Each may import only those above it.

build.py    compiles the firmware, and knows where the project's files are
rates.py    the radio's data rates
app/        reads, checks and compiles a user's app
image/      builds a flash image
cluster/    works with a running cluster by radio
sim/        simulates a cluster in virtual time
board_sim/  imitates a board, so that a simulated node can run an app
demo/       runs that simulation in real time
boards/     works with real boards by USB
selftest/   tests flashed boards under faults
connect.py  `raftnow.connect()`, for scripts on a host
cli/        the `raftnow` command
"""
