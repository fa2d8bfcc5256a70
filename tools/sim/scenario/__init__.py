"""Scenarios: text files with commands for a simulated cluster, and their expected output.

They drive a World from outside. Nothing else in the simulator imports this folder.

    scenario.py  reads, plays and rewrites a file
    runner.py    executes its commands
    output.py    the commands that print the state of nodes
    recorder.py  records a run for the viewer, or transcribes it as commands
    lessons/     the scenarios that ship, for `raftnow play`
"""
