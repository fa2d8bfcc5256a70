"""Measures how much of a board's heap the firmware needs, with the official MicroPython.

measure.py      `make ram`: runs everything, and sums up
trace.py        records all inputs of a simulated node
replay.py       runs in the official MicroPython: gives the firmware the same inputs again
active_gateway.py  runs there, too: measures the connection to the MQTT broker
interpreter.py  runs an official image for the ESP32-C3 without the chip
functions.py    the addresses of MicroPython's functions in it
rom.py          replaces the functions in the chip's ROM
"""
