"""Measure the firmware's heap usage on the official MicroPython image.

measure.py          `make ram`: runs the measurements and reports them
life.py             what a board goes through there, among simulated peers
board.py            that board: an emulated chip with the memory of an ESP32
on_board.py         runs on the official image, and boots the firmware
app.py, *_app.py    apps that it then runs
trace.py            records all inputs of a simulated node
replay.py           runs on the official image, and replays those inputs to the firmware
waiting_tasks.py    also runs there, and measures an app's tasks
*_hardware.py       fakes of a board's hardware, for those scripts
interpreter.py      runs the official ESP32-C3 image on an emulated CPU
functions.py        the addresses of MicroPython's functions in that image
rom.py              replacements for the functions in the chip's ROM
"""
