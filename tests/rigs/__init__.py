"""Test rigs, benchmarks and documentation generators. None of this ships in the wheel.

The make targets run them through __main__.py: `python -m tests.rigs --help`.

virtual/             virtual boards: the firmware in MicroPython processes, and soak tests on them
fuzz/                simulator runs with random faults, and the shrinking of a failing one
mutants/             puts known bugs into the firmware; the tests must detect each
spec/                model-checks spec/*.tla, and validates simulator runs against it
flaky.py             runs the fast tests with other seeds, and in other orders
bare.py              runs the tests with system libraries, programs and fonts hidden
powercuts.py         cuts the power at every flash operation
scenarios.py         finds all scenario files
portable.py          finds the tests that run on MicroPython too
pipe.py              an in-memory connection between a client and a collector
chip/                an emulated chip that runs the official MicroPython image
costs/               measures the simulator's cost table on that chip
bench/, ram/         measure time and airtime in the simulator, and memory on the official image
docs/                generates tables, screenshots and the website's pages
lock_apps.py         careful and careless apps that switch an output inside a lock
wifi.py              a router and a broker for a simulated cluster
second_cluster.py, shared_channel.py   the frames of other clusters on the same channel
snippets.py, subset_table.py           what a simulated node and a board have in common
memory_broker.py     an in-memory Wi-Fi router and MQTT broker; it runs on MicroPython too
rng.py               random numbers that are identical on CPython and MicroPython
ports.py             finds free TCP and UDP ports
workers.py           worker processes for campaigns
clock.py             simulated time, shared by the host's code, virtual boards and the demo
demo_clock.py        runs the demo's threads in simulated time
interpreter.py       starts MicroPython's Unix port, through run_micropython.py
libraries.py         fetches the MicroPython libraries that an example and tests use
official_images.py   provides the official MicroPython images without micropython.org
"""
