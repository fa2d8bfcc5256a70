"""Virtual boards for tests.

Each is a process that runs the unmodified firmware on MicroPython, with its flash in a file.
The boards, their air and the host's code share the clock of tests/rigs/simulated_time/.

    cluster.py      a complete cluster with a collector, for tests and the soak test
    boards.py       a set of named boards
    process.py      the supervisor of one board's process
    run_board.py    starts that process's MicroPython, with board_clock.py as its clock
    port.py         a board's serial port
    bootloader.py   a mock of the chip's bootloader
    on_board/       a board's boot sequence, and replacements for the ESP32's built-in modules
    image.py        creates and edits flash images, by running on_board/installer.py
    air.py          the radio medium, which boards reach through tests/rigs/portable/airlink.py
    mqtt.py         a real broker, and a client of it
    soak.py, home_assistant.py   long-running tests on virtual boards
"""
