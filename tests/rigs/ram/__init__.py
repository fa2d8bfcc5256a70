"""Measure the firmware's heap usage on the official MicroPython image.

measure.py          `make ram`: runs the measurements and reports them
life.py             what a board goes through there, among simulated peers
leaks.py            what a board repeats in the search for leaks
usb_link.py         what a board goes through as the USB link of a host
board.py            that board: an emulated chip with the memory of an ESP32
on_board.py         runs on the official image, and boots the firmware
app.py, *_app.py    apps that the board runs
waiting_tasks.py    also runs on the official image, and measures an app's tasks
linked_hardware.py  the hardware of on_board.py, with _bluetooth_memory.py
"""
