"""Deterministic simulator: the real firmware of many nodes, in virtual time.

The seed determines the run. See docs/design/internals.md.

The simulated cluster:

    rates, links, air              the radio medium
    memory_flash, memory_storage   in-memory flash chip, journal storage and files
    node, timing                   a simulated node, and the execution times of an ESP32
    client, workload               a simulated client, and the commands that it sends
    safety, checks                 invariants, checked after every event
    histories, linearizability     the clients' history, and its check
    actions, world                 the event loop, and the actions that can be applied to it

Its users:

    faults                         random faults, for the fuzzer and for tests of apps
    recorder                       records a run for the viewer
    scenario, scenario_*           runs scenario files, such as those in lessons/
    mutants                        copies of the firmware with a known bug
"""
