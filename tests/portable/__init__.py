"""Tests that run on both CPython and MicroPython, in folders named after those of the board code.

Helpers:
    network   Raft cores whose messages the test delivers, for testing protocol rules
    testbed   nodes with real drivers; the test controls radio, flash and time
    backends  both journal storage backends behind one interface
    folder    a temporary folder that works on both interpreters

From tools.sim they use memory_flash (raw flash), memory_storage (journal storage and node
identity) and memory_router. From rigs they use rng (the same random numbers on both interpreters)
and memory_broker (an MQTT broker).
"""
