"""Playback control: selects the point in a history to show, like a video player."""

from raftnow.host_ui.model.events import Event
from raftnow.host_ui.model.model import Model
from raftnow.host_ui.model.timeline import Cursor, History

SPEEDS = (0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5, 10, 20, 50)
REAL_TIME = SPEEDS.index(1)
# While the next stop is more than FAR_MS away, playback is _HURRY times as fast.
FAR_MS = 200
_HURRY = 5


class Player:
    """A player for `history`.

    Args:
        history: The history to play.
        live: True if it is still growing; playback then starts at its end. A recording starts at
            its beginning.

    Attributes:
        stops: {item number: its time in ms}, in ascending order. Playback pauses after these items.
    """

    def __init__(self, history: History, live: bool) -> None:
        self.history = history
        self.is_history_growing = live
        self.playing = True
        self.stops: dict[int, int] = {}
        self._speed_index = REAL_TIME
        self._cursor = None if live else Cursor(history)  # None while live
        # This is the playback position. It does not apply while the view is live.
        self._at_ms = history.first_ms
        self._clock_ms = None  # the host's time at the last `advance`

    @property
    def live(self) -> bool:
        """True if the player shows the present."""
        return self._cursor is None

    @property
    def model(self) -> Model:
        """The cluster's state at the playback position."""
        if self._cursor is None:  # The player is live.
            return self.history.model
        return self._cursor.model

    @property
    def at_ms(self) -> float:
        """The playback position in ms; fractional, for slow motion."""
        return self.history.last_ms if self.live else self._at_ms

    @property
    def number(self) -> int:
        """The number of the last item before the playback position."""
        if self._cursor is None:  # The player is live.
            return self.history.count
        return self._cursor.number

    @property
    def speed(self) -> float:
        return SPEEDS[self._speed_index]

    @property
    def speed_text(self) -> str:
        if self.speed == 1:
            return "real time"
        if self.speed > 1:
            return f"{self.speed:g}× faster"
        return f"{1 / self.speed:g}× slower"

    def advance(self, clock_ms: int) -> None:
        """Advance playback to the host's time `clock_ms`."""
        passed_ms = 0 if self._clock_ms is None else clock_ms - self._clock_ms
        self._clock_ms = clock_ms
        if self.live or not self.playing:
            return

        to_ms = self._at_ms + self._played_ms(passed_ms)
        # If one of a lesson's stops lies on the way, pause there.
        for number, at_ms in self.stops.items():
            if number > self.number and at_ms <= to_ms:
                self.step(number - self.number)
                return

        self._seek(to_ms)
        # Playback stops at the end of a recording. If the history is still growing, the player goes
        # live instead, except in slow motion.
        if self._at_ms >= self.history.last_ms:
            if not self.is_history_growing:
                self.playing = False
            elif self.speed >= 1:
                self.go_live()

    def _played_ms(self, passed_ms: int) -> float:
        """Return how much of the history is played in `passed_ms` of the host's time."""
        played_ms = passed_ms * self.speed
        stops_ahead_ms = [at_ms for number, at_ms in self.stops.items() if number > self.number]
        if stops_ahead_ms and stops_ahead_ms[0] - self._at_ms > FAR_MS:
            played_ms *= _HURRY  # A lesson plays faster while its next stop is far away.
        return played_ms

    def toggle(self) -> None:
        """Pause or resume. A recording that has reached its end restarts."""
        if self.live:
            self._leave_live()
        elif not self.playing:
            has_ended = not self.is_history_growing and self._at_ms >= self.history.last_ms
            if has_ended:
                self._seek(self.history.first_ms)
        self.playing = not self.playing

    def go(self, at_ms: float) -> None:
        """Seek to `at_ms`, without pausing or resuming."""
        if self.live:
            self._leave_live()
        self._seek(at_ms)

    def step(self, items: int) -> None:
        """Pause, and step forward by `items`, or backward if it is negative."""
        # A live player has no cursor yet.
        cursor = self._leave_live() if self._cursor is None else self._cursor
        self.playing = False
        cursor.step(items)
        self._at_ms = cursor.at_ms

    def jump(self, back: bool = False) -> Event | None:
        """Seek to the next event, or the previous one if `back`, and pause there.

        Return that event, or None if there is no such event.
        """
        event = self.history.next_event(self.at_ms, back)
        if event is not None:
            self.go(event.at_ms)
            self.playing = False
        return event

    def hold_at(self, at_ms: float) -> None:
        """Seek to the time `at_ms`, and pause there."""
        self.go(at_ms)
        self.playing = False

    def go_live(self) -> None:
        """Seek to the end, and follow it if the history is still growing."""
        if self.is_history_growing:
            self.playing = True
            self._speed_index = max(self._speed_index, REAL_TIME)  # End any slow motion.
            self._cursor = None  # Without a cursor, the player is live.
        else:
            self._seek(self.history.last_ms)

    def change_speed(self, steps: int) -> None:
        """Speed up by `steps`, or slow down if negative. Choosing slow motion ends live mode."""
        self._speed_index = max(0, min(self._speed_index + steps, len(SPEEDS) - 1))
        if self.live and self.speed > 1:
            self._speed_index = REAL_TIME  # The present cannot be played any faster.
        elif self.live and self.speed < 1:
            self._leave_live()

    def _leave_live(self) -> Cursor:
        """Leave live mode, and return a new cursor at the end of the history."""
        self._cursor = Cursor(self.history)
        self._seek(self.history.last_ms)
        return self._cursor

    def _seek(self, at_ms: float) -> None:
        assert self._cursor is not None, "not while live"
        self._at_ms = max(self.history.first_ms, min(at_ms, self.history.last_ms))
        self._cursor.go(self._at_ms)
