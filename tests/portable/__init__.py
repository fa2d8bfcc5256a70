"""Tests that run on a board's interpreter, too. What they stand on:

table             a few cores, whose messages a test moves: for the rules of the protocol
testbed           boards with real drivers: the test controls radio, flash and time
backends          both kinds of storage backends behind one handle
folder            files that are the same on both interpreters

Of tools.sim: rng, random numbers that are the same on both; memory_flash, a chip's raw flash;
memory_storage, a storage for a journal, and an identity; memory_broker, a router and an MQTT
broker.
"""
