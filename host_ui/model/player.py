"""Chooses the moment that is shown: now, or one of the past, like a video player. No Qt."""

from raftnow.host_ui.model.events import Event
from raftnow.host_ui.model.model import Model
from raftnow.host_ui.model.timeline import Cursor, History

SPEEDS = (0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5, 10, 20, 50)
REAL_TIME = SPEEDS.index(1)


class Player:
    """Plays `history`. `live`: it is still growing, and the player starts at its end; else it is a
    recording, and the player starts at its beginning."""

    def __init__(self, history: History, live: bool):
        self.history = history
        self.follows = live  # True: the history is still growing
        self.playing = True
        self._speed = REAL_TIME
        self._cursor = None if live else Cursor(history)  # None while live
        self._at_ms = history.first_ms  # the moment that is shown, if not live
        self._clock_ms = None

    @property
    def live(self) -> bool:
        """True if the newest moment is shown."""
        return self._cursor is None

    @property
    def model(self) -> Model:
        """The state of the cluster at that moment."""
        return self.history.model if self._cursor is None else self._cursor.model

    @property
    def at_ms(self) -> float:
        """The moment that is shown, ms. Slow motion needs fractions."""
        return self.history.last_ms if self.live else self._at_ms

    @property
    def number(self) -> int:
        """The number of the last item before that moment."""
        return self.history.count if self._cursor is None else self._cursor.number

    @property
    def speed(self) -> float:
        return SPEEDS[self._speed]

    @property
    def speed_text(self) -> str:
        if self.speed == 1:
            return "real time"
        return "%g× faster" % self.speed if self.speed > 1 else "%g× slower" % (1 / self.speed)

    def advance(self, clock_ms: int) -> None:
        """Play on, up to the time `clock_ms` of the computer."""
        passed_ms = 0 if self._clock_ms is None else clock_ms - self._clock_ms
        self._clock_ms = clock_ms
        if self.live or not self.playing:
            return
        self._to(self._at_ms + passed_ms * self.speed)
        if self._at_ms >= self.history.last_ms:
            if not self.follows:
                self.playing = False
            elif self.speed >= 1:
                self.go_live()

    def toggle(self) -> None:
        """Pause, or play on from the moment that is shown. A recording at its end starts again."""
        if self.live:
            self._leave()
        elif not self.playing and not self.follows and self._at_ms >= self.history.last_ms:
            self._to(self.history.first_ms)
        self.playing = not self.playing

    def go(self, at_ms: float) -> None:
        """Show the moment `at_ms`. If it was playing, it plays on from there."""
        if self.live:
            self._leave()
        self._to(at_ms)

    def step(self, items: int) -> None:
        """Pause, and go forward by so many items; back if negative."""
        cursor = self._cursor or self._leave()
        self.playing = False
        cursor.step(items)
        self._at_ms = cursor.at_ms

    def jump(self, back: bool = False) -> Event | None:
        """Go to the next event, or with `back` to the previous one, and pause. Returns the event,
        or None if there is none."""
        event = self.history.next_event(self.at_ms, back)
        if event is not None:
            self.go(event.at_ms)
            self.playing = False
        return event

    def go_live(self) -> None:
        """Go to the end, and follow it if the history is still growing."""
        if self.follows:
            self.playing = True
            self._speed = max(self._speed, REAL_TIME)
            self._cursor = None
        else:
            self._to(self.history.last_ms)

    def change_speed(self, steps: int) -> None:
        """Play faster, or slower if negative. To be slower than real time, leave the live end."""
        self._speed = max(0, min(self._speed + steps, len(SPEEDS) - 1))
        if self.live and self.speed > 1:
            self._speed = REAL_TIME
        elif self.live and self.speed < 1:
            self._leave()

    def _leave(self) -> Cursor:
        self._cursor = Cursor(self.history)
        self._to(self.history.last_ms)
        return self._cursor

    def _to(self, at_ms):
        assert self._cursor is not None, "not while live"
        self._at_ms = max(self.history.first_ms, min(at_ms, self.history.last_ms))
        self._cursor.go(self._at_ms)
