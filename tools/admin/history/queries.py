"""Reads the history file. Rows come in the order of their times, and both bounds are inclusive.

In a pattern of keys, only * is special.
"""

import heapq
import json
import re
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from raftnow.client.text.store_text import Key, Value

if TYPE_CHECKING:
    from sqlite3 import Connection

VALUE = "value"
GAP = "gap"
SKIP = "skip"
# The table of subjects is younger than the format. An event without a row there has these words.
_OLD_LOCK = re.compile(r"(?P<holder>.*?) holds the lock (?P<lock>.*)", re.DOTALL)
_OLD_ENDS = " is back", " has no error any more", "healthy"


class Subject(NamedTuple):
    """What an event is about: `name`, such as "lock/pump", now has `state`.

    The state is "" if nothing is wrong or held. `node` is the label of a lock's holder.
    """

    name: str
    state: str | int
    node: str = ""


class Row(NamedTuple):
    """Something that happened at `at_ms`. What `value` is depends on `kind`.

    VALUE: The new value of `key`, or None if it was deleted. No other kind has a key.
    GAP: For how many ms nothing is known.
    SKIP: Always 1. Changes just before `at_ms` may be missing.
    Any other kind is an event, with its text. Most events also have a `subject`.
    """

    at_ms: int
    kind: str
    key: Key
    value: Value
    subject: Subject | None = None

    @property
    def gap_ms(self) -> int:
        assert isinstance(self.value, int)
        return self.value


class Extent(NamedTuple):
    """The first time in a file, the last at which its values were confirmed or 0, and its last."""

    first_ms: int
    confirmed_ms: int
    end_ms: int


class Span(NamedTuple):
    """A period of confirmed values. At `start_ms`, the table of changes has all of them."""

    start_ms: int
    end_ms: int


class KeyFilter(NamedTuple):
    """An SQL `condition` on the column `key`, with the `arguments` for its placeholders."""

    condition: str
    arguments: list[str]

    @classmethod
    def of(cls, patterns: Sequence[str]) -> KeyFilter:
        conditions = []
        arguments = []
        for pattern in patterns:
            if "*" in pattern:
                conditions.append("key GLOB ?")
                arguments.append(glob_of(pattern))
            else:
                conditions.append("key = ?")  # It is much faster.
                arguments.append(pattern)
        return cls(f"({' OR '.join(conditions) or 'FALSE'})", arguments)


def glob_of(pattern: str) -> str:
    """Return `pattern` for SQLite's GLOB or for fnmatch, to which ? and [ are special too."""
    return re.sub(r"[?[]", r"[\g<0>]", pattern)


def extent(sql: Connection, now_ms: int) -> Extent:
    """Return the extent of the file. An empty one begins and ends at `now_ms`."""
    first_ms, confirmed_ms = sql.execute("SELECT min(at_ms), max(end_ms) FROM spans").fetchone()
    event_times = sql.execute("SELECT min(at_ms), max(at_ms) FROM events").fetchone()
    times = [at_ms for at_ms in (first_ms, confirmed_ms, *event_times) if at_ms] or [now_ms]
    return Extent(min(times), confirmed_ms or 0, max(times))


def events(sql: Connection, since_ms: int, until_ms: int) -> Iterator[Row]:
    has_subjects = sql.execute("SELECT 1 FROM sqlite_master WHERE name = 'subjects'").fetchone()
    subjects = "subjects" if has_subjects else "(SELECT 0 at_ms, '' subject, '' state, '' node)"
    query = f"""
        SELECT at_ms, kind, text, subject, state, node FROM events
        LEFT JOIN {subjects} USING (at_ms) WHERE at_ms BETWEEN ? AND ? ORDER BY at_ms
    """
    for at_ms, kind, text, name, state, node in sql.execute(query, (since_ms, until_ms)):
        subject = Subject(name, state, node) if name else _old_subject(kind, text)
        yield Row(at_ms, kind, "", text, subject)


def _old_subject(kind: str, text: str) -> Subject | None:
    """Return the subject of an event that was stored without one, as far as readers need it."""
    if kind == "lock" and (found := _OLD_LOCK.fullmatch(text)):
        holder = "" if found["holder"] == "nobody" else found["holder"]
        return Subject(f"lock/{found['lock']}", holder, holder)
    return Subject(kind, "") if text.endswith(_OLD_ENDS) else None


def skips(sql: Connection, since_ms: int, until_ms: int) -> Iterator[Row]:
    query = "SELECT at_ms FROM skips WHERE at_ms BETWEEN ? AND ? ORDER BY at_ms"
    for (at_ms,) in sql.execute(query, (since_ms, until_ms)):
        yield Row(at_ms, SKIP, "", 1)


def spans(sql: Connection, since_ms: int, until_ms: int) -> Iterator[Span]:
    query = "SELECT at_ms, end_ms FROM spans WHERE end_ms >= ? AND at_ms <= ? ORDER BY at_ms"
    return map(Span._make, sql.execute(query, (since_ms, until_ms)))


def _changes(
    sql: Connection, wanted: KeyFilter, since_ms: int, until_ms: int
) -> Iterator[tuple[int, Key, str | None]]:
    """Yield (time, key, its new value as JSON)."""
    query = f"""
        SELECT at_ms, key, value FROM changes
        WHERE at_ms BETWEEN ? AND ? AND {wanted.condition} ORDER BY at_ms, key
    """
    return sql.execute(query, (since_ms, until_ms, *wanted.arguments))


def state_at(sql: Connection, wanted: KeyFilter, span: Span, at_ms: int) -> dict[Key, str | None]:
    """Return {key: its value as JSON, or None if it was deleted} for a time in `span`."""
    return {key: text for _, key, text in _changes(sql, wanted, span.start_ms, at_ms)}


def keys(sql: Connection, pattern: str, since_ms: int, until_ms: int) -> Iterator[Key]:
    """Yield the keys that match `pattern` and have a value in the period. Some may come twice."""
    for row in values(sql, [pattern], since_ms, since_ms):
        if row.kind == VALUE:
            yield row.key
    wanted = KeyFilter.of([pattern])
    limit = "" if "*" in pattern else "LIMIT 1"  # The search for one key can end early.
    query = f"""
        SELECT DISTINCT key FROM changes
        WHERE at_ms BETWEEN ? AND ? AND {wanted.condition} AND value IS NOT NULL {limit}
    """
    # Span by span, so that a caller who needs only one key does not wait for a year's search.
    for span in spans(sql, since_ms, until_ms):
        bounds = max(span.start_ms, since_ms), min(span.end_ms, until_ms)
        for (key,) in sql.execute(query, (*bounds, *wanted.arguments)):
            yield key


def has_more_times(
    sql: Connection, patterns: Sequence[str], since_ms: int, until_ms: int, count: int
) -> bool:
    """Return True if the keys change at more than `count` times. That is faster than `values`."""
    wanted = KeyFilter.of(patterns)
    # At the start of a span, the rows may be mere copies.
    query = f"""
        SELECT DISTINCT at_ms FROM changes WHERE at_ms BETWEEN ? AND ? AND {wanted.condition}
        AND at_ms NOT IN (SELECT at_ms FROM spans) LIMIT 1 OFFSET ?
    """
    return bool(sql.execute(query, (since_ms, until_ms, *wanted.arguments, count)).fetchone())


def values(
    sql: Connection,
    patterns: Sequence[str],
    since_ms: int,
    until_ms: int,
    repeats_after_gap: bool = True,
) -> Iterator[Row]:
    """Yield the values at `since_ms`, their changes, the gaps and the skips.

    After a gap come all values if it `repeats_after_gap`, and else only those that differ.
    """
    wanted = KeyFilter.of(patterns)
    known: dict[Key, str | None] = {}  # as JSON, which tells 1 from 1.0 and true

    def of_span(span: Span, first_ms: int, last_ms: int, repeats: bool) -> Iterator[Row]:
        state = state_at(sql, wanted, span, first_ms)
        for key in sorted(known | state):
            text = state.get(key)
            has_changed = text != known.get(key)
            if has_changed or (repeats and text is not None):
                known[key] = text
                yield Row(first_ms, VALUE, key, decode(text))
        for at_ms, key, text in _changes(sql, wanted, first_ms + 1, last_ms):
            known[key] = text
            yield Row(at_ms, VALUE, key, decode(text))

    next_ms = since_ms  # the first time that no row has covered yet
    for span in spans(sql, since_ms, until_ms):
        follows_gap = span.start_ms > next_ms
        if follows_gap:
            yield Row(next_ms, GAP, "", span.start_ms - next_ms)
        first_ms = max(span.start_ms, since_ms)
        last_ms = min(span.end_ms, until_ms)
        changes = of_span(span, first_ms, last_ms, follows_gap and repeats_after_gap)
        yield from in_order(skips(sql, first_ms, last_ms), changes)
        next_ms = span.end_ms + 1
    if next_ms <= until_ms:
        yield Row(next_ms, GAP, "", until_ms - next_ms)


def in_order(*sources: Iterator[Row]) -> Iterator[Row]:
    """Merge `sources` by time. Of rows with the same time, those of an earlier source are first."""
    return heapq.merge(*sources, key=lambda row: row.at_ms)


def decode(text: str | None) -> Value:
    """Return the value that the table of changes has as `text`."""
    return None if text is None else from_json(json.loads(text))


def from_json(parsed: Any) -> Value:
    return bytes.fromhex(parsed["bytes"]) if isinstance(parsed, dict) else parsed
