"""The time of the history file, which follows this host's clock but never runs backwards.

While the clock is behind the file, dates are late, and durations stay true to a thousandth. A clock
may be wrong at first, as a Raspberry Pi has none of its own until it reaches a time server. So a
jump of the clock may give new dates to rows of this monitor, but to no others:

1. While the clock is unverified, all of them follow it. That is for the first hour. If it has stood
   still while this host was off, or has gone back, it is until its next jump, for up to two days.
2. Otherwise a jump forwards leaves a gap. A jump back moves the rows since that gap, or since the
   start, if there is room for all of it.
"""

from raftnow.client.connection.link import clock_ms
from raftnow.tools.admin.history.database import Writer
from raftnow.tools.admin.history.times import DAY_MS, HOUR_MS, MINUTE_MS, wall_ms

_JUMP_MS = 2000
_UNVERIFIED_MS = 2 * DAY_MS
_BOOT_MS = 10 * MINUTE_MS  # A monitor that starts with its host does so within this time.
_UNSAVED_MS = 15_000  # A power cut takes this much from the end of the file.


class FileClock:
    """The time of `file`. Its methods may raise sqlite3.Error."""

    def __init__(self, file: Writer) -> None:
        self._file = file
        self._started_ms = clock_ms()  # That clock counts from this host's boot.
        self._follow_wall()
        # The clock says that this host has booted before it lost power.
        has_stood_still = (
            self._started_ms < _BOOT_MS and self._wall_offset_ms < file.end_ms + _UNSAVED_MS
        )
        self._unverified_until_ms = self._started_ms + (
            _UNVERIFIED_MS if has_stood_still else HOUR_MS
        )
        self._movable_ms = self.now_ms()  # Only the rows from this time on can move.

    def now_ms(self) -> int:
        return max(clock_ms() + self._wall_offset_ms, _slow_ms() + self._slow_offset_ms)

    def jump_ms(self) -> int:
        """Return how far this host's clock has jumped, or 0. If it has, call `follow_jump`."""
        jump_ms = wall_ms() - clock_ms() - self._wall_offset_ms
        if abs(jump_ms) >= _JUMP_MS:
            return jump_ms
        self._wall_offset_ms += jump_ms  # Two clocks may drift apart. That is no jump.
        return 0

    def follow_jump(self) -> None:
        """Go on from the clock's new time. No span may be open."""
        now_ms = max(self.now_ms(), self._file.end_ms)
        error_ms = wall_ms() - now_ms
        is_unverified = clock_ms() < self._unverified_until_ms
        self._unverified_until_ms = self._started_ms + HOUR_MS
        room = self._file.room_at(self._movable_ms)
        # The clock soon catches up with a small error, which is not worth rewriting months of rows.
        if is_unverified or MINUTE_MS < -error_ms <= room.free_ms + _JUMP_MS:
            by_ms = int(max(error_ms, -max(room.free_ms, 0)))  # They stay after the older rows.
            self._file.shift(room.first_ms, by_ms)
            self._movable_ms = room.first_ms + by_ms
            if not is_unverified:
                self._unverified_until_ms = clock_ms() + _UNVERIFIED_MS
        elif error_ms > 0:
            self._movable_ms = self._file.end_ms + 1
        self._follow_wall()

    def _follow_wall(self) -> None:
        self._wall_offset_ms = wall_ms() - clock_ms()
        self._slow_offset_ms = self._file.end_ms + 1 - _slow_ms()


def _slow_ms() -> int:
    """Return a time that loses 86 s in a day, so that a clock that is behind can catch up."""
    return clock_ms() * 999 // 1000
