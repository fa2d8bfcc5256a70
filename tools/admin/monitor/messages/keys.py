"""The keys that the owner has named with --watch and --expect."""

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from raftnow.client.connection.link import clock_ms
from raftnow.client.text.store_text import Key, Value, key_label, value_text
from raftnow.tools.admin.history.times import HOUR_MS
from raftnow.tools.admin.monitor.messages.condition import Condition

ABSENT_MS = 60_000  # A push or a restart deletes ephemeral keys for less than this.
ALERT = "alert/"  # A watched key with this prefix is an alarm, unless its value is one of these:
_NO_ALARM = frozenset(map(value_text, (False, 0, 0.0, "")))
_WATCHED = "watch/"
_EXPECTED = "expect/"


class KeyChange(NamedTuple):
    """The `text` about a watched `key`. It `was_quiet` if its last change is an hour old."""

    key: Key
    text: str
    was_quiet: bool
    raises_alarm: bool


class Keys:
    """Keys whose changes are `watched`, and keys that are `expected` to exist. * is any text.

    Attributes:
        alarms: {key: its line} of the alarms in the last values.
    """

    def __init__(self, watched: Sequence[str] = (), expected: Sequence[str] = ()) -> None:
        self.alarms: dict[Key, str] = {}
        self.watches_any = bool(watched)
        self._is_watched = _regex(watched).fullmatch
        self._is_expected = _regex(expected).fullmatch
        self._expected = {pattern for pattern in expected if "*" not in pattern}
        self._values: dict[Key, str] = {}  # of the watched keys, as text
        self._changed_ms: dict[Key, int] = {}  # of those that are not quiet, the oldest first

    def to_save(self) -> dict[str, tuple[str, str]]:
        """Return what the next monitor needs to tell what has changed or vanished meanwhile."""
        saved = {_WATCHED + key: (text, "") for key, text in self._values.items()}
        return saved | {_EXPECTED + key: ("", "") for key in sorted(self._expected)}

    def restore(self, saved: Mapping[str, Sequence[str]]) -> None:
        for subject, (text, _) in saved.items():
            prefix, _, key = subject.partition("/")
            if f"{prefix}/" == _WATCHED and text and self._is_watched(key):
                self._values[key] = text
            elif f"{prefix}/" == _EXPECTED and self._is_expected(key):
                self._expected.add(key)

    def changes(self, values: Mapping[Key, Value]) -> list[KeyChange]:
        """Take the store's `values`, and return the changes of the watched keys."""
        old, old_alarms = self._values, self.alarms
        self._values = {key: value_text(values[key]) for key in values if self._is_watched(key)}
        lines = {key: f"{key_label(key)} = {text}" for key, text in sorted(self._values.items())}
        self.alarms = {key: lines[key] for key in lines if _is_alarm(key, self._values[key])}

        changes = []
        for key in sorted(old | self._values):
            is_alarm = key in self.alarms
            # An earlier monitor's line about an alarm may never have arrived.
            if old.get(key) != self._values.get(key) or (is_alarm and key not in old_alarms):
                has_ended = not is_alarm and key in old and _is_alarm(key, old[key])
                text = _end(key, old) if has_ended else lines.get(key)
                text = text or f"{key_label(key)} is deleted"
                changes.append(KeyChange(key, text, self._note_change(key), is_alarm))
        return changes

    def _note_change(self, key: Key) -> bool:
        """Return True if `key` has been quiet until now."""
        changed_ms, now_ms = self._changed_ms, clock_ms()
        while changed_ms and now_ms - changed_ms[oldest := next(iter(changed_ms))] >= HOUR_MS:
            del changed_ms[oldest]
        was_quiet = changed_ms.pop(key, None) is None
        changed_ms[key] = now_ms
        return was_quiet

    def conditions(self, values: Mapping[Key, Value]) -> Iterator[tuple[str, Condition]]:
        """Yield (subject, condition) for each expected key."""
        self._expected.update(filter(self._is_expected, values))
        for key in sorted(self._expected):
            if key in values:
                yield _EXPECTED + key, Condition("", f"{key_label(key)} is back")
            else:
                yield _EXPECTED + key, Condition("gone", f"{key_label(key)} is gone", ABSENT_MS)


def _is_alarm(key: Key, text: str) -> bool:
    return key.startswith(ALERT) and text not in _NO_ALARM


def _end(key: Key, old: Mapping[Key, str]) -> str:
    """Return the line that ends the alarm `key`. Its text is enough if no other key has it."""
    text = old[key]
    is_enough = text.startswith('"') and list(old.values()).count(text) == 1
    return f"over: {text[1:-1]}" if is_enough else f"over: {key_label(key)} = {text}"


def _regex(patterns: Sequence[str]) -> re.Pattern[str]:
    """Return an expression for `patterns`. Without any, it matches no key, as none is empty."""
    each = (".*".join(map(re.escape, re.split(r"\*+", pattern))) for pattern in patterns)
    return re.compile("|".join(each), re.DOTALL)
