"""Measure the firmware's heap usage on the official MicroPython image.

measure.py          `make ram`: runs the measurements and reports them
life.py             what a board goes through there, among simulated peers
leaks.py            what a board repeats in the search for leaks
usb_link.py         what a board goes through as the USB link of a host
board.py            that board: an emulated chip with the memory of an ESP32
on_board/           what that board runs: its hardware, the start of the firmware, and apps
"""
