"""Milliseconds since boot that never wrap, from ticks that wrap at 2**30 (12.4 days).

From then on the time is no small integer, so each calculation with it allocates. That is garbage,
not a leak: an idle follower makes about half as much again. We accept it. With times that wrap,
every deadline in the core would need ticks arithmetic, and one plain comparison could break a
lease; a planned restart would interrupt the app.
"""

import time


class MonotonicClock:
    """Call `now_ms` at least every 6 days, before the ticks have counted half of their range."""

    def __init__(self):
        self._last = time.ticks_ms()
        self._total_ms = 0

    def now_ms(self):
        ticks = time.ticks_ms()
        self._total_ms += time.ticks_diff(ticks, self._last)
        self._last = ticks
        return self._total_ms
