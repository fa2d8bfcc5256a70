"""Writes what the monitor has seen to the history. A file that fails raises nothing here."""

import contextlib
import sqlite3
from collections.abc import Callable, Iterator

from raftnow.client.connection.link import clock_ms
from raftnow.tools.admin.history.clock import FileClock
from raftnow.tools.admin.history.database import Writer
from raftnow.tools.admin.history.times import DAY_MS
from raftnow.tools.admin.monitor import event_finder, store_follower
from raftnow.tools.admin.monitor.cluster_follower import Step
from raftnow.tools.admin.monitor.store_follower import StoreFollower

COMMIT_MS = 10_000
_RECORDING_MS = 30_000  # A span of this length shows that the file can be written.


class Recorder:
    """Writes to `file`, and keeps `keep_days` of it.

    It calls `note_trouble` with a message when the file fails, and with "" while it works.

    Attributes:
        is_recording: Whether the file can be written. None until that is known.
        error: Why it cannot, or "".
    """

    def __init__(self, file: Writer, keep_days: int, note_trouble: Callable[[str], object]) -> None:
        self.is_recording: bool | None = None
        self.error = ""
        self._file = file
        self._kept_ms = keep_days * DAY_MS
        self._note_trouble = note_trouble
        self._clock: FileClock | None = None
        self._commit_ms = 0  # when the next commit is due
        self._forgotten_span_ms: int | None = None  # the open span when old ones were last deleted

    def now_ms(self) -> int:
        """Return the file's time. If this host's clock has jumped, first end the span."""
        with self._surviving_errors():
            clock = self._clock = self._clock or FileClock(self._file)
            if jump_ms := clock.jump_ms():
                self._file.end_span()
                clock.follow_jump()
                text = f"this computer's clock has jumped by {jump_ms / 1000:+.0f} s"
                self._file.event(clock.now_ms(), "clock", text)
        return self._clock.now_ms() if self._clock else self._file.end_ms

    def write(self, follower: StoreFollower, step: Step, at_ms: int) -> None:
        """Write the `step` that `follower` has taken at the file's time `at_ms`."""
        with self._surviving_errors():
            store_follower.record(self._file, follower, step.changes, step.now_ms, at_ms)
            for observation in step.observations:
                event_finder.record(self._file, at_ms, observation)
            if clock_ms() >= self._commit_ms:
                self._commit()

    def keep(self, subject: str, state: str) -> None:
        """Commit a fact at once, if it has changed."""
        with self._surviving_errors():
            if self._file.note(0, subject, state):
                self._file.commit()

    def end_span(self) -> None:
        with contextlib.suppress(sqlite3.Error):
            self._file.end_span()
        self._roll_back()

    def _commit(self) -> None:
        file = self._file
        self._commit_ms = clock_ms() + COMMIT_MS
        if file.span_ms != self._forgotten_span_ms:
            self._forgotten_span_ms = file.span_ms
            file.forget(self._kept_ms)
        file.commit()
        # On a disk that is nearly full, a short span may succeed.
        if file.span_ms is not None and file.end_ms - file.span_ms >= _RECORDING_MS:
            self.is_recording = True
            self.error = ""
            self._note_trouble("")

    @contextlib.contextmanager
    def _surviving_errors(self) -> Iterator[None]:
        try:
            yield
        except sqlite3.Error as error:
            self._roll_back()
            self.is_recording = False
            self.error = str(error)
            self._note_trouble(
                f"cannot write {self._file.path}: {error}. It keeps what it has, and has a gap"
                " until this works again"
            )

    def _roll_back(self) -> None:
        with contextlib.suppress(sqlite3.Error):  # The disk may fail to read too.
            self._file.roll_back()
