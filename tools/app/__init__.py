"""What reads, checks and compiles a user's app.

It reads the app's files, but never runs them, and it reaches no node.

    source.py       checks and compiles one module
    modules.py      finds the modules that the app imports
    files.py        finds the other files that are sent with them
    portability.py  finds the names in them that MicroPython lacks
    unused.py       finds the functions that nothing calls
    hazards.py      finds the calls that can harm the node, or break a lock
    subset.py       the names that MicroPython has; `make regen` writes subset.txt
    packing.py      bundles the modules and files for the nodes
    mpy.py          parses compiled modules
    budget.py       estimates the heap that the app takes
    chips.py        lists the heap that an app may hold on each chip
"""
