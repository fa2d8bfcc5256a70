"""Test rigs, benchmarks and documentation generators. None of this ships in the wheel.

The make targets run them through __main__.py: `python -m rigs --help`.

virtual/             virtual boards: the firmware in MicroPython processes, and soak tests on them
mutants/             puts known bugs into the firmware; the tests must detect each
explore/             visits every state that three cores can reach
spec/                model-checks spec/*.tla, and validates simulator runs against it
powercuts.py         cuts the power at every flash operation
shrink.py            reduces a failing fuzz run to a short scenario
scenarios.py         finds all scenario files
bench/, ram/         measure time and airtime in the simulator, and memory on the official image
docs/                generates tables, screenshots and the website's pages
interpreter.py       starts MicroPython's Unix port, through run_micropython.py
official_images.py   provides the official MicroPython images without micropython.org
"""
