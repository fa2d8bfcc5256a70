"""`raftnow selftest`: a test of flashed boards under faults. `make soak` uses most of it too.

Start with selftest.py, which has the steps in their order. From the top down:

    update_test.py        `--update`: an update by radio and its rollback, instead of those steps
    report.py             the last screen, and the report in Markdown
    guarantees.py         the checks after the faults
    nemesis.py            the faults
    lock.py               the check of a hung lock holder
    duplicates.py         the check of repeated writes
    speed.py              latency, throughput and failover, beside those of the model
    inspection.py         each board's chip, heap and times
    crash_logs.py         what the nodes have logged meanwhile
    harness.py            what the steps above share
    app_swap.py           replaces the owner's app with the test's, and puts it back
    operations.py         the checks of the clients' operations
    clients.py            concurrent clients, which record a history
    observer.py           restarts, elections and frames, as the host overhears them
    cables.py             the boards on USB: their resets, their output, and the link through them
    results.py            checks and measurements
    on_board/             what the boards run: the test's app, and their part of the inspection
"""
