"""Virtual boards, for tests. Each is a process that runs the unmodified firmware on MicroPython,
with its flash in a file. `fakes/` replaces the modules of the chip.

    cluster.py      a whole cluster with a collector: soak and tests use it
    boards.py       any boards, by name; process.py is one of them, port.py its serial port
    startup.py      runs in a board's process before MicroPython's prompt
    image.py        makes and changes flash images; installer.py does that inside MicroPython
    nor.py          the flash chip: an image file
    air.py          the radio between the boards, a process of its own (air_process.py, airlink.py)
    soak/, mqtt.py, home_assistant.py   long tests with these boards
"""
