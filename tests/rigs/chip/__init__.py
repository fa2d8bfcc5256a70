"""An emulated ESP32-C3 that runs the official MicroPython image, for ram/, costs/ and tests.

interpreter.py      runs that image on an emulated CPU
functions.py        the addresses of MicroPython's functions in the image
rom.py              replacements for the functions in the chip's ROM
measured.py         a chip that runs a node: its clock, its radio, the time of each kind of work
counter.py          counts its instructions and flash cache misses, with the hooks of counter.c
uart.py             its console, at the speed of a real one
usb_serial_jtag.py  the FIFO of its native USB
on_board/           what runs on that chip: fake hardware, the firmware and an app
"""
