"""Helpers for the portable tests, which run on both CPython and MicroPython. run.py runs them.

A cluster needs a driver, which persists, sends and applies. There is one helper for each driver:
    network          the test itself: it delivers single frames, and fires single timers
    raw_cluster      RawNode, used only through the library's public names
    testbed          the firmware's driver; the test controls radio, flash and time

Other helpers:
    app_nodes        a testbed that is used through the API for apps
    odd_arguments    valid and invalid arguments for that API
    gateway_testbed  a testbed with a router and an MQTT broker
    entity_testbed   the gateway's entities, without a cluster
    backends         both journal storage backends behind one interface
    app_folder       a folder in which apps are downloaded and unpacked
    bundles          the number of an app bundle
    wire_codec       a codec with a fixed identity
    folder           a temporary folder that works on both interpreters

From tools.sim they use memory_flash (raw flash), memory_storage (journal storage and node
identity) and memory_router. From rigs they use rng (the same random numbers on both interpreters)
and memory_broker (an MQTT broker).
"""
