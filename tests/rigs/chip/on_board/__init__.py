"""What runs on the emulated chip.

on_chip.py        fake hardware, the firmware and an app
stub_hardware.py  the parts of a board that scripts on the image need, but do not measure
"""
