"""Deterministic simulator: the real firmware of many nodes, in virtual time.

The seed determines the run. See docs/design/internals.md.

The simulated cluster:

    links, air                     the radio medium
    memory_flash, memory_storage   in-memory flash chip, journal storage and files
    node, timing                   a simulated node, and the execution times of an ESP32
    client, workload               a simulated client, and the commands that it sends
    actions, world                 the event loop, and the actions that can be applied to it
    forms                          how a line of text spells an action
    checks/                        invariants and linearizability

Its users:

    board/                         runs a user's app on each node
    scenario/                      runs scenario files, such as the lessons
    faults                         random faults, for the fuzzer and for tests of apps
    recorder                       records a run for the viewer
    mutants                        copies of the firmware with a known bug
"""
