"""The test rigs, one in each folder. None of this ships in the wheel.

The make targets run them through __main__.py: `python -m tests.rigs --help`.

Campaigns:

    fuzz/             simulator runs with random faults, and the shrinking of a failing one
    powercuts/        cuts the power at every flash operation
    mutants/          puts known bugs into the firmware; the tests must detect each
    spec/             model-checks spec/*.tla, and validates simulator runs against it
    flaky/            runs the fast tests with other seeds, and in other orders
    bare/             runs the tests with system libraries, programs and fonts hidden

Measurements:

    bench/            time and airtime, in the simulator
    ram/              memory, on the official image
    costs/            the simulator's cost table, on that image
    subset/           what a simulated node and a board have in common

What they and the tests run on:

    virtual/          virtual boards: the firmware in MicroPython processes, and soak tests on them
    blank/            blank virtual boards, and the shell of `make boards`
    chip/             an emulated chip that runs the official MicroPython image
    unix_port/        runs the tests of board code on MicroPython's Unix port
    simulated_time/   one clock for the host's code, virtual boards and the demo
    network/          a router, other clusters, and the host's sockets
    downloads/        fetches the official images, and the libraries of the examples
    common/           worker processes, scenario files, and apps with locks
    portable/         what also runs on MicroPython: random numbers, a broker, a flash chip

What runs only on MicroPython is in a rig's folder on_board/.
"""
