"""A generous wait for conditions, so that no test fails because the host is busy."""

import time
from collections.abc import Callable

WAIT_S = 120  # only a failing test waits this long


def wait_until(condition: Callable[[], object]) -> None:
    """Poll `condition` until it is true. Raises AssertionError after WAIT_S."""
    end_s = time.monotonic() + WAIT_S
    while not condition():
        assert time.monotonic() < end_s, "the condition did not become true"
        time.sleep(0.01)
