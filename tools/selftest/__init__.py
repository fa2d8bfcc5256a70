"""`raftnow selftest`: a test of flashed boards under faults. `make soak` uses most of it too.

Start with selftest.py, which has the steps in their order. From the bottom up:

    raftnow_selftest.py   the app that the nodes run meanwhile
    results.py            verdicts and figures
    cables.py             the boards on USB: their resets, their output, and the link through them
    observer.py           restarts, elections and frames, as the host overhears them
    clients.py            concurrent clients, which record a history
    history.py            the checks of that history
    takeover.py           replaces the owner's app with the test's, and puts it back
    harness.py            what the following steps share
    inspection.py         each board's chip, heap and times, through inspection_on_board.py
    speed.py              latency, throughput and failover, beside those of the model
    duplicates.py         the check of repeated writes
    lock.py               the check of a hung lock holder
    nemesis.py            the faults
    guarantees.py         the verdicts after the faults
    report.py             the last screen, and the report in Markdown
"""
