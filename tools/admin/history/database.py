"""The history file, whose tables docs/reference/formats.md describes. Times are Unix ms.

A *span* is a period in which a quorum kept confirming the values. All other time is a gap, so a
killed monitor has nothing to clean up. Each span begins with a copy of all values, and lasts at
most SPAN_MS, so no query has to look back further than that.

While a monitor has the file, it is in SQLite's WAL mode, so that no reader makes a commit fail.
That mode needs files beside it, which a reader may be unable to create. So a monitor leaves the
mode when it stops.

Importing this module raises UserError on a Python that was built without SQLite.
"""

import contextlib
import json
import math
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

from raftnow.client import files
from raftnow.client.config.format_version import version_refusal
from raftnow.client.errors import UserError
from raftnow.client.file_locks import try_lock
from raftnow.client.text.store_text import Key, Value, to_json
from raftnow.tools.admin.history.queries import Subject
from raftnow.tools.admin.history.times import DAY_MS, MINUTE_MS

try:
    import sqlite3
except ImportError:
    raise UserError(
        "this Python was built without SQLite, which the history needs: install raftnow with the"
        " Python of your system, or with one from python.org"
    ) from None

VERSION = 1
SPAN_MS = DAY_MS
_AFTER_GAP_MS = 2  # A gap keeps 1 ms, also if the clock has gone back.
_CHECKPOINT_MS = 2 * MINUTE_MS  # A copy of the file alone lacks this much.
_WRITER_WAITS_S = 0.25  # for a reader. Meanwhile, the monitor observes nothing.
_APPLICATION_ID = int.from_bytes(b"rnow")
_SCHEMA = f"""
BEGIN;
CREATE TABLE spans (at_ms INTEGER PRIMARY KEY, end_ms INTEGER NOT NULL);
CREATE TABLE changes (at_ms INTEGER, key TEXT, value TEXT, PRIMARY KEY (at_ms, key)) WITHOUT ROWID;
CREATE TABLE skips (at_ms INTEGER PRIMARY KEY);
CREATE TABLE events (at_ms INTEGER PRIMARY KEY, kind TEXT NOT NULL, text TEXT NOT NULL);
CREATE TABLE facts (subject TEXT PRIMARY KEY, state, at_ms INTEGER NOT NULL);
PRAGMA application_id = {_APPLICATION_ID};
PRAGMA user_version = {VERSION};
COMMIT;
"""
# A file may lack this table, and an event may lack its row there.
_SUBJECTS = """
CREATE TABLE IF NOT EXISTS subjects (at_ms INTEGER PRIMARY KEY, subject TEXT, state, node TEXT)
"""
_DATED_TABLES = "spans", "changes", "skips", "events", "subjects"


class Fact(NamedTuple):
    """The last `state` of something that has events, and when that was noted."""

    state: str | int = ""
    at_ms: int = 0


class Excess(NamedTuple):
    """The oldest spans of a file: how long they last together, and when the last one ends."""

    length_ms: int
    end_ms: int


class Room(NamedTuple):
    """How far the rows from `first_ms` on can move back before they meet an earlier row.

    `free_ms` is negative inside a span, and infinite if no row is earlier.
    """

    first_ms: int
    free_ms: float


def connect(path: Path, may_write: bool = False) -> sqlite3.Connection:
    """Open the history at `path`, which must exist. A writer may also find it empty.

    Raises:
        UserError: It cannot be opened, is another kind of file, or has a newer version.
    """
    try:
        with contextlib.ExitStack() as on_failure:
            sql = _open(path, "mode=rw", _WRITER_WAITS_S) if may_write else _open_to_read(path)
            on_failure.callback(sql.close)
            if may_write and not sql.execute("SELECT * FROM sqlite_master").fetchone():
                sql.executescript(_SCHEMA)

            (application_id,) = sql.execute("PRAGMA application_id").fetchone()
            if application_id != _APPLICATION_ID:
                raise UserError(f"{path} is not a history of raftnow")
            (version,) = sql.execute("PRAGMA user_version").fetchone()
            if refusal := version_refusal("history", {"version": version}, VERSION):
                raise UserError(f"{path} {refusal}")
            on_failure.pop_all()
    except sqlite3.Error as error:
        raise UserError(f"cannot open {path}: {error}") from None
    return sql


def _open(path: Path, options: str, wait_s: float = 5) -> sqlite3.Connection:
    # SQLite takes no host in a URI, so the server of a Windows share goes into the path.
    uri = re.sub("^file://(?!/)", "file:////", path.resolve().as_uri())
    return sqlite3.connect(f"{uri}?{options}", timeout=wait_s, uri=True)


def _open_to_read(path: Path) -> sqlite3.Connection:
    """Open `path`, also if it was left in WAL mode on a disk that is full or read-only."""
    sql = _open(path, "mode=ro")
    try:
        sql.execute("PRAGMA user_version")  # The first read creates the files of WAL mode.
    except sqlite3.Error as error:
        sql.close()
        journals = (Path(f"{path.resolve()}-{suffix}") for suffix in ("wal", "journal"))
        has_journal = any(journal.exists() and journal.stat().st_size for journal in journals)
        if has_journal or error.sqlite_errorcode == sqlite3.SQLITE_BUSY:
            raise  # The file alone is not all of the history.
        return _open(path, "immutable=1")
    return sql


@contextlib.contextmanager
def reading(path: Path) -> Iterator[sqlite3.Connection]:
    """Provide a connection whose queries all see the same moment. Raises UserError."""
    try:
        with contextlib.closing(connect(path)) as sql:
            sql.execute("BEGIN")
            yield sql
    except (sqlite3.Error, ValueError) as error:
        raise UserError(f"cannot search {path}: {error}") from None


class Writer:
    """The only writer of the file at `path`, which is created if necessary.

    Nothing is saved before `commit`. A row is dated later than asked, if that keeps the order of
    the rows. After a method has raised sqlite3.Error, call `roll_back`.

    Attributes:
        span_ms: The start of the open span, or None.
        facts: {subject: its Fact}, unless the state is "".
        opened_end_ms: The `end_ms` that the file had when it was opened.

    Raises:
        UserError: As for `connect`, or another monitor has the file.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        with contextlib.ExitStack() as stack:
            try:
                lock = try_lock(Path(f"{path.resolve()}.lock"))
                if lock is None:
                    raise UserError(f"another monitor writes to {path}: stop it first")
                stack.enter_context(lock)
                with contextlib.suppress(FileExistsError):
                    files.create(path, b"")  # SQLite would let everyone read it.
            except OSError as error:
                raise UserError(f"cannot write {path}: {error.strerror}") from None

            self._sql = connect(path, may_write=True)
            stack.callback(self._sql.close)
            stack.callback(self._leave_wal_mode)
            self._sql.execute("PRAGMA synchronous = NORMAL")  # A power cut may cost a last commit.
            self._load()
            self.opened_end_ms = self.end_ms
            self._checkpoint()
            self._resources = stack.pop_all()

    def close(self) -> None:
        """Forget what is not committed, and free the file."""
        self._resources.close()

    def _checkpoint(self) -> None:
        """Be in WAL mode, and move what is committed from its log into the file itself."""
        self._checkpoint_ms = self.end_ms
        # A full disk or a reader may prevent it. That loses nothing, and a commit tries again.
        with contextlib.suppress(sqlite3.OperationalError):
            self._sql.execute("PRAGMA journal_mode = WAL")
            self._sql.execute("PRAGMA wal_checkpoint")

    def _leave_wal_mode(self) -> None:
        # A reader may prevent it. The files of that mode then stay, for the readers after it.
        with contextlib.suppress(sqlite3.Error):
            self._sql.rollback()
            self._sql.execute("PRAGMA wal_checkpoint")
            self._sql.execute("PRAGMA journal_mode = DELETE")

    def roll_back(self) -> None:
        """Forget what is not committed, and end the span."""
        self._sql.rollback()
        self._load()

    def _load(self) -> None:
        self.span_ms: int | None = None
        # The latest times of the values and of the events. Each new row is later.
        self._values_ms = self._one("SELECT end_ms FROM spans ORDER BY at_ms DESC LIMIT 1") or 0
        self._event_ms = self._one("SELECT max(at_ms) FROM events") or 0
        rows = self._sql.execute("SELECT subject, state, at_ms FROM facts WHERE state != ''")
        self.facts = {subject: Fact(state, at_ms) for subject, state, at_ms in rows}

    def _one(self, query: str, *parameters: int) -> int | None:
        """Return the number that `query` finds, or None."""
        row = self._sql.execute(query, parameters).fetchone()
        return row[0] if row else None

    @property
    def end_ms(self) -> int:
        """The latest time in the file."""
        return max(self._values_ms, self._event_ms)

    def begin_span(self, at_ms: int, values: Mapping[Key, Value]) -> None:
        """Begin a span with all `values` of the store. It follows the open span, or else a gap."""
        if self.span_ms is None:
            at_ms = max(at_ms, self._values_ms + _AFTER_GAP_MS)
        self.commit()
        self.change(at_ms, values)
        self.span_ms = self._values_ms
        self._sql.execute("INSERT INTO spans VALUES (?, ?)", (self.span_ms, self.span_ms))

    def change(self, at_ms: int, values: Mapping[Key, Value], may_skip: bool = False) -> None:
        """Add new `values`, where None deletes. If it `may_skip`, others may have come before."""
        at_ms = max(at_ms, self._values_ms + 1)
        self._values_ms = at_ms
        rows = [
            (at_ms, key, None if value is None else json.dumps(value, default=to_json))
            for key, value in values.items()
        ]
        self._sql.executemany("INSERT INTO changes VALUES (?, ?, ?)", rows)
        if may_skip:
            self._sql.execute("INSERT INTO skips VALUES (?)", (at_ms,))

    def confirm(self, at_ms: int) -> None:
        """Extend the open span to `at_ms`."""
        self._values_ms = max(at_ms, self._values_ms)

    def end_span(self) -> None:
        self.commit()
        self.span_ms = None

    def event(self, at_ms: int, kind: str, text: str, about: Subject | None = None) -> None:
        self._event_ms = max(at_ms, self._event_ms + 1)
        self._sql.execute("INSERT INTO events VALUES (?, ?, ?)", (self._event_ms, kind, text))
        if about:
            self._sql.execute(_SUBJECTS)
            self._sql.execute("REPLACE INTO subjects VALUES (?, ?, ?, ?)", (self._event_ms, *about))

    def note(self, at_ms: int, subject: str, state: str | int) -> bool:
        """Remember the `state` of `subject`, which is "" at first. Return True if that is new."""
        if self.facts.get(subject, Fact()).state == state:
            return False
        if state == "":
            del self.facts[subject]
            self._sql.execute("DELETE FROM facts WHERE subject = ?", (subject,))
        else:
            self.facts[subject] = Fact(state, at_ms)
            self._sql.execute("REPLACE INTO facts VALUES (?, ?, ?)", (subject, state, at_ms))
        return True

    def commit(self) -> None:
        if self.span_ms is not None:
            self._sql.execute("REPLACE INTO spans VALUES (?, ?)", (self.span_ms, self._values_ms))
        self._sql.commit()
        # In a gap the file's end stands still, so it cannot tell when a checkpoint is due.
        is_in_gap = self.span_ms is None
        if is_in_gap or self.end_ms - self._checkpoint_ms >= _CHECKPOINT_MS:
            self._checkpoint()

    def excess(self, kept_ms: int) -> Excess | None:
        """Return the oldest spans without which the others still last `kept_ms`, if any.

        It goes by their lengths and not by their dates, so a wrong clock makes none excess.
        """
        query = "SELECT end_ms - at_ms, end_ms FROM spans ORDER BY at_ms DESC"
        newest_first = self._sql.execute(query).fetchall()
        for number, (length_ms, end_ms) in enumerate(newest_first):
            if kept_ms <= 0:
                return Excess(sum(length for length, _ in newest_first[number:]), end_ms)
            kept_ms -= length_ms
        return None

    def forget(self, kept_ms: int) -> None:
        """Delete the `excess` spans, with their events."""
        if excess := self.excess(kept_ms):
            self._sql.execute(_SUBJECTS)
            for table in _DATED_TABLES:
                self._sql.execute(f"DELETE FROM {table} WHERE at_ms <= ?", (excess.end_ms,))

    def room_at(self, since_ms: int) -> Room:
        """Return the room before the first span or event that begins at `since_ms` or later."""
        earlier_ends = [
            self._one("SELECT max(end_ms) FROM spans WHERE at_ms < ?", since_ms),
            self._one("SELECT max(at_ms) FROM events WHERE at_ms < ?", since_ms),
        ]
        later_starts = [
            self._one("SELECT min(at_ms) FROM spans WHERE at_ms >= ?", since_ms),
            self._one("SELECT min(at_ms) FROM events WHERE at_ms >= ?", since_ms),
        ]
        last_ms = max(filter(None, earlier_ends), default=-math.inf)
        first_ms = min(filter(None, later_starts), default=since_ms)
        return Room(first_ms, first_ms - last_ms - _AFTER_GAP_MS)

    def shift(self, since_ms: int, by_ms: int) -> None:
        """Date the rows from `since_ms` on later by `by_ms`. No span may be open, or be split."""
        arguments = by_ms, since_ms
        self._sql.execute(_SUBJECTS)
        self._sql.execute("UPDATE spans SET end_ms = end_ms + ? WHERE at_ms >= ?", arguments)
        for table in *_DATED_TABLES, "facts":
            # By way of negative times, so that no row meets one that is yet to move.
            self._sql.execute(
                f"UPDATE {table} SET at_ms = -(at_ms + ?) WHERE at_ms >= ?", arguments
            )
            self._sql.execute(f"UPDATE {table} SET at_ms = -at_ms WHERE at_ms < 0")
        self._sql.commit()
        self._load()
        self._checkpoint()
