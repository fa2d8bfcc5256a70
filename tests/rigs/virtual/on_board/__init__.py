"""What runs in the MicroPython of a virtual board.

startup.py    the boot sequence, which runs before the REPL
fakes/        replacements for the ESP32's built-in modules
installer.py  edits the files of a flash image
"""
