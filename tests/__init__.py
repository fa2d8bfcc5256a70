"""The tests. Most folders are named after the package or folder that they test. The others:

portable/   board code, on both CPython and MicroPython
firmware/   runs portable/ on MicroPython, and has the tests of board code that need CPython
virtual/    the firmware on virtual boards; golden/ has sessions with the official image
scenarios/  scenario files, which sim/test_scenarios.py plays
web_ui/     the website's demo page, in a browser
project/    the package's layout, its set-up and its type checkers
harness/    what every test runs in: the same computer, seeds, simulated time, leak checks, skipping
support/    apps, clusters and random data that tests in several folders use
"""
