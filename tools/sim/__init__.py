"""Deterministic simulator: the real firmware of many nodes, in virtual time.

The seed determines the run. See docs/design/internals.md.

A World is composed of a kind of node, and of observers. From the bottom up:

    links, air                     the radio medium
    memory_flash, memory_storage   in-memory flash chip, journal storage and files
    wifi_driver, memory_router     the chip's Wi-Fi driver, and a router
    observer                       the events that can be observed
    environment                    virtual time, and the frames in flight
    clock, radio, journal          the parts of a node
    timing, timed_files, probes    the execution times of an ESP32
    node                           the basic kind of node, with its power and its steps
    checks/                        the observers that check the invariants
    forms                          how a line of text spells an action
    world                          the cluster, and the actions that can be applied to it

These can be combined in any World:

    board/                         the kind of node that runs a user's app
    client, workload               a simulated client, and the commands that it sends
    holders                        apps that compete for a lock, and the checks of locks
    faults, attacker               random faults, for the fuzzer and for tests of apps
    liveness, histories            the checks at the end of a run
    collector_radio                connects a collector
    recorder                       records a run for the viewer
    scenario/                      runs scenario files, such as the lessons
    mutants                        copies of the firmware with a known bug
"""
