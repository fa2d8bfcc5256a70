"""What the self-test runs on the boards.

raftnow_selftest.py  the app that the nodes run during the test
inspection.py        measures a board from its REPL
"""
