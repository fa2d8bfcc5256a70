"""Limits how often something is told."""

from raftnow.client.connection.link import clock_ms
from raftnow.tools.admin.history.times import MINUTE_MS


class Budget:
    """Allows `burst` uses at once, and then one in each `interval_ms`.

    A caller may overdraw it by a `debt` of so many uses, which the others then have to wait for.
    """

    def __init__(self, burst: int = 3, interval_ms: int = 20 * MINUTE_MS) -> None:
        self._burst = burst
        self._interval_ms = interval_ms
        self._free_ms = clock_ms()  # when all of it is free again

    def allows(self, debt: int = 0) -> bool:
        return self._free_ms - clock_ms() <= (self._burst + debt - 1) * self._interval_ms

    def use(self, debt: int = 0) -> None:
        """Charge one use, as far as that stays within `debt`."""
        now_ms = clock_ms()
        latest_ms = max(self._free_ms, now_ms + (self._burst + debt) * self._interval_ms)
        self._free_ms = min(max(self._free_ms, now_ms) + self._interval_ms, latest_ms)
