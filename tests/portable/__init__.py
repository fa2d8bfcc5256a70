"""Tests that run on both CPython and MicroPython, in folders named after those of the board code.

Helpers:
    network          Raft cores whose messages the test delivers, for testing protocol rules
    raw_cluster      the core as a library, with random requests and faults
    testbed          nodes with real drivers; the test controls radio, flash and time
    app_nodes        a testbed that is used through the API for apps
    odd_arguments    valid and invalid arguments for that API
    gateway_testbed  a testbed with a router and an MQTT broker
    gateway_home     the gateway's entities, without a cluster
    backends         both journal storage backends behind one interface
    bundles          the number of an app bundle
    wire_codec       a codec with a fixed identity
    folder           a temporary folder that works on both interpreters

From tools.sim they use memory_flash (raw flash), memory_storage (journal storage and node
identity) and memory_router. From rigs they use rng (the same random numbers on both interpreters)
and memory_broker (an MQTT broker).
"""
