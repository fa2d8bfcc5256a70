"""The parts of the rigs that run on both CPython and MicroPython.

rng.py            the same random numbers on both
memory_broker.py  an MQTT broker
nor.py            a NOR flash chip backed by an image file
ota.py            the choice between two firmware slots, in the bootloader and in ESP-IDF
airlink.py        the protocol between a virtual board and the radio medium
"""
