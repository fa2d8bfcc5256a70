"""The clock of a simulated node. It drifts, can jump, and advances with the node's own work."""

from raftnow.tools.sim.environment import Environment

_MILLION = 1_000_000
_BILLION = 1_000_000_000


class NodeClock:
    """A clock that is `drift_ppm` faster than the time of `world`.

    The world's time is paused during an event, so this clock keeps track of how long the node's
    work takes. Times in microseconds are the world's; those in milliseconds are the node's own.

    Attributes:
        began_us: When the current work began.
        elapsed_us: How long that work has taken so far.
        stale_us: In the step after a stall, the outdated time that the driver still sees.
    """

    def __init__(self, world: Environment, drift_ppm: int) -> None:
        self.began_us = 0
        self.elapsed_us = 0
        self.stale_us: int | None = None
        self._world = world
        # In each second of the world's time, this clock advances by `_rate` microseconds.
        self._rate = _MILLION + drift_ppm
        self._zero_us = 0
        # The clock never shows less than `_stopped_ms`. So after a backward jump, the clock is
        # paused for a while.
        self._stopped_ms = 0

    def restart(self, zero_us: int) -> None:
        """Count from `zero_us`."""
        self._zero_us = zero_us + self._world.skipped_us
        self._stopped_ms = 0

    def begin_work(self, now_us: int) -> None:
        self.began_us = now_us
        self.elapsed_us = 0
        self.stale_us = None

    @property
    def time_us(self) -> int:
        """The time that the current work has reached."""
        return self.began_us + self.elapsed_us

    def now_ms(self) -> int:
        """Return the node's time in ms.

        After a stall, the result stays at the outdated time `stale_us` until a frame is read.
        """
        if self.stale_us is not None:
            return self.local_ms(self.stale_us)
        return self.local_ms(self.began_us + self.elapsed_us)

    def local_ms(self, at_us: int) -> int:
        """Convert the world's time to the node's."""
        since_zero_us = at_us + self._world.skipped_us - self._zero_us
        ms = since_zero_us * self._rate // _BILLION
        # A clock that `shift` has stopped shows `_stopped_ms` until `ms` has caught up.
        return ms if ms > self._stopped_ms else self._stopped_ms

    def world_us(self, local_ms: int) -> int:
        """Return the world's time at which the clock reaches `local_ms`."""
        # Round up, or the clock would not quite have reached `local_ms`.
        since_zero_us = (local_ms * _BILLION + self._rate - 1) // self._rate
        return self._zero_us - self._world.skipped_us + since_zero_us

    def shift(self, ms: float) -> None:
        """Move the clock forward by `ms`, or stop it for `-ms` if `ms` is negative."""
        if ms < 0:
            # To stop the clock, set it back, and keep reporting the current reading until the clock
            # reaches that reading again.
            self._stopped_ms = self.local_ms(max(self._world.now_us, self.time_us))
        # To move the clock forward, move its starting point `_zero_us` back.
        shift_in_world_us = round(ms * 1000) * _MILLION // self._rate
        self._zero_us -= shift_in_world_us
