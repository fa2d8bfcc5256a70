"""Waiting for a condition."""

import time
from collections.abc import Callable

# Only a failing test waits this long.
WAIT_S = 30  # in simulated time
REAL_WAIT_S = 120  # for a program with a clock of its own


def wait_until(condition: Callable[[], object], timeout_s: float = WAIT_S) -> None:
    """Poll `condition` until it is true. Raises AssertionError after `timeout_s`."""
    end_s = time.monotonic() + timeout_s
    while not condition():
        assert time.monotonic() < end_s, "the condition did not become true"
        time.sleep(0.01)
