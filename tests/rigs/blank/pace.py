"""Tells the user when the boards' clock falls behind real time."""

import statistics
import time
from collections.abc import Callable

from tests.rigs.simulated_time.clock import Clock

_CHECK_US = 100_000
_WINDOW_S = 8
_SPEED_MIN = 0.7
_REPEAT_S = 60
_WARNING = """
boards: the virtual boards run at {speed:.0%} of their speed. A self-test slows them by itself.
Commands count the boards' time, so they only take longer. To speed up, close other programs."""


class PaceMonitor:
    """A task of `clock` that calls `warn` with a message if it runs slower than `real_s`.

    The time in which `is_flashing` does not count, because that slows the clock on any computer.
    """

    def __init__(
        self,
        clock: Clock,
        warn: Callable[[str], None],
        is_flashing: Callable[[], bool],
        real_s: Callable[[], float] = time.monotonic,
    ) -> None:
        self._clock = clock
        self._warn = warn
        self._is_flashing = is_flashing
        self._real_s = real_s
        self._checked_us = clock.now_us
        self._checked_s = real_s()
        # The real time that each _CHECK_US of the current window has taken.
        self._durations_s: list[float] = []
        self._quiet_until_s = real_s()

    def waits_for(self) -> tuple[float, tuple]:
        return self._checked_us + _CHECK_US, ()

    def run(self) -> None:
        now_s = self._real_s()
        if not self._is_flashing():
            self._durations_s.append(now_s - self._checked_s)
        self._checked_us = self._clock.now_us
        self._checked_s = now_s
        if sum(self._durations_s) < _WINDOW_S:
            return

        # The median, because the clock stops whenever a board boots.
        speed = _CHECK_US / 1e6 / statistics.median(self._durations_s)
        self._durations_s.clear()
        if speed < _SPEED_MIN and now_s >= self._quiet_until_s:
            self._quiet_until_s = now_s + _REPEAT_S
            self._warn(_WARNING.format(speed=speed))
