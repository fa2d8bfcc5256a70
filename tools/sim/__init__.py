"""The simulator: the real firmware of many nodes in virtual time. One seed gives one run.
docs/inside.md explains it.

The simulated cluster:

    rates, links, air       the radio between nodes
    rng                     random numbers that are the same on CPython and MicroPython
    memory_flash, memory_storage   a flash chip, and a journal and files, in memory
    memory_broker                a router and an MQTT broker, in memory
    node, timing            a node: the real driver, and how long an ESP32 takes for its work
    safety, checks          what must hold after every event
    actions, world          all nodes and clients, and what can be done to them

What uses it:

    faults, campaign        many runs with random faults; recorder records one for the viewer
    endurance               the calm end of some runs, which outlasts the firmware's timers
    scenario, scenario_*    plays scenario files, such as those in lessons/
    mutants                 copies of the firmware with a known bug
"""
