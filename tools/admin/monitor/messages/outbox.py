"""The lines that wait for the owner. Faults and alarms are sent first, and dropped last.

A line about a watched key goes along with any message, but starts one only within a budget. Alarms
have a reserve that nothing else can use. Together, that allows 204 messages in a day, which leaves
room for faults in the 250 of ntfy.sh.
"""

import itertools
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import tzinfo
from typing import Any, NamedTuple

from raftnow.client.connection.link import clock_ms
from raftnow.client.text.store_text import Key, shorten
from raftnow.tools.admin.history.times import HOUR_MS, MINUTE_MS, local, wall_ms
from raftnow.tools.admin.monitor.messages.budget import Budget
from raftnow.tools.admin.monitor.messages.condition import NODE
from raftnow.tools.admin.monitor.messages.keys import ALERT, KeyChange

GATHER_MS = 4000  # A line waits this long for others, so that they make one message.
LINES_MAX = 1000
_KEY_LINES_MAX = 20  # of one key. The last one stands for all further changes.
_ALARM_LINES_MIN = 4  # An alarm keeps this many even while the budget is low.
_DATED_MS = 180_000  # A line about something older than this begins with its date.
_BURST = 20
_INTERVAL_MS = 12 * MINUTE_MS
_QUIET_DEBT = 25  # A key that was quiet may overdraw the budget by this much,
_QUIET_ALARM_DEBT = 10  # and the reserve by this much.
_FAULT_DEBT = 2  # While faults fill the budget, keys only go along with them.
_DATE_CHARACTERS = len(" (Mon 01 Jan 00:00): ")


@dataclass(eq=False)
class _Line:
    """A line about something that began at `began_ms`. Its `key` is "" if that is a fault.

    That is a time of `clock_ms`, so that a late correction of the date applies to it. Only in a
    line of an earlier monitor, which has no `added_ms`, is it a Unix time.
    """

    text: str
    node: str
    began_ms: int
    added_ms: int | None = None
    key: Key = ""
    was_quiet: bool = False
    changes: int = 1

    def unix_ms(self) -> int:
        return self.began_ms if self.added_ms is None else self.began_ms + wall_ms() - clock_ms()

    def full_text(self) -> str:
        return self.text + (f" (the last of {self.changes} changes)" if self.changes > 1 else "")

    def rank(self) -> tuple[bool, bool, bool]:
        """Return a key that sorts the most important lines first."""
        return bool(self.key), self.is_plain_value(), bool(self.key) and not self.was_quiet

    def is_plain_value(self) -> bool:
        return bool(self.key) and not self.key.startswith(ALERT)


class Message(NamedTuple):
    """The `text` that is made of `lines`, and of a report if it `has_report`."""

    text: str
    lines: list[_Line]
    has_report: bool


class Outbox:
    """Makes messages of up to `characters_max` about the cluster `name`, with dates in `zone`.

    Attributes:
        width: A line of this many characters fits into a message.
        revision: Rises when a line comes or goes.
    """

    def __init__(self, name: str, zone: tzinfo | None, characters_max: int) -> None:
        self.width = characters_max - len(name) - _DATE_CHARACTERS
        self.revision = 0
        self._name = name
        self._zone = zone
        self._characters_max = characters_max
        self._lines: list[_Line] = []
        self._sending: list[_Line] = []
        self._budget = Budget(_BURST, _INTERVAL_MS)
        self._reserve = Budget(5, HOUR_MS)

    def to_save(self) -> dict[str, Any]:
        unsent = [(line.full_text(), line.node, line.unix_ms()) for line in self._lines]
        return {"unsent": unsent, "unsent_keys": [line.key for line in self._lines]}

    def restore(self, saved: dict[str, Any]) -> None:
        """Queue the lines in an earlier monitor's `to_save()`. That may lack their keys."""
        lines = itertools.zip_longest(saved.get("unsent", ()), saved.get("unsent_keys", ()))
        self._lines = [_Line(*fields, key=key or "") for fields, key in lines]

    def add_fault(self, text: str, node: str, began_ms: int) -> None:
        """Queue a line, as in a Condition. `began_ms` is a time of `clock_ms`."""
        self._lines.append(_Line(text, node, began_ms, clock_ms()))
        self.revision += 1

    def add_change(self, change: KeyChange) -> None:
        """Queue a line about a key. If the budget runs low, it may replace the key's last one."""
        now_ms = clock_ms()
        earlier = [x for x in self._lines if x.key == change.key and x not in self._sending]
        lines_max = _KEY_LINES_MAX
        if not self._budget.allows(-_BURST // 2):
            lines_max = _ALARM_LINES_MIN if change.key.startswith(ALERT) else 1
        if len(earlier) >= lines_max and not (change.was_quiet or earlier[-1].was_quiet):
            last = earlier[-1]
            last.text, last.began_ms, last.added_ms = change.text, now_ms, last.added_ms or now_ms
            last.changes += 1
            return

        for line in earlier if change.was_quiet else ():
            line.was_quiet = True  # A key's lines keep their order.
        self._lines.append(_Line(change.text, "", now_ms, now_ms, change.key, change.was_quiet))
        self.revision += 1

    def drop_excess(self) -> bool:
        """Keep LINES_MAX lines, and return True if there were more. Old values go first."""
        excess = len(self._lines) - LINES_MAX
        if excess > 0:
            values_first = sorted(self._lines, key=lambda line: not line.is_plain_value())
            self._remove(values_first[:excess])
        return excess > 0

    def is_due(self) -> bool:
        gathered_ms = clock_ms() - GATHER_MS
        return any(
            (line.added_ms is None or line.added_ms <= gathered_ms)
            and (not line.key or self._fits_budget(line) or self._fits_reserve(line))
            for line in self._lines
        )

    def _fits_budget(self, line: _Line) -> bool:
        return self._budget.allows(_QUIET_DEBT if line.was_quiet else 0)

    def _fits_reserve(self, line: _Line) -> bool:
        debt = _QUIET_ALARM_DEBT if line.was_quiet else 0
        return not line.is_plain_value() and self._reserve.allows(debt)

    def begin_message(self, report: str) -> Message:
        """Return as many of the most important lines as fit, with `report` unless that is empty.

        The report is the last word on the faults, so it waits until their lines have all left.
        """
        last = _Line(report, "", clock_ms(), clock_ms())
        waiting = [*self._lines, last] if report else self._lines
        order = {line: number for number, line in enumerate(waiting)}
        chosen: list[_Line] = []
        for line in sorted(waiting, key=_Line.rank):
            more = sorted([*chosen, line], key=order.__getitem__)
            if chosen and len(self._text(more)) > self._characters_max:
                break
            chosen = more
        self._sending = chosen
        return Message(shorten(self._text(chosen), self._characters_max), chosen, last in chosen)

    def end_message(self, message: Message, is_sent: bool) -> None:
        self._sending = []
        if not is_sent:
            return
        if not all(line.key for line in message.lines):
            self._budget.use(_FAULT_DEBT)
        elif any(map(self._fits_budget, self._lines)):
            self._budget.use(_QUIET_DEBT)
        else:
            self._reserve.use(_QUIET_ALARM_DEBT)
        self._remove(message.lines)

    def _remove(self, lines: Sequence[_Line]) -> None:
        gone = set(lines)
        self._lines = [line for line in self._lines if line not in gone]
        self.revision += 1

    def _text(self, lines: list[_Line]) -> str:
        """Return a message. Lines that differ only in their node are joined."""
        rows: list[tuple[str, list[str]]] = []
        for line in lines:
            unix_ms = line.unix_ms()
            is_recent = line.added_ms is not None and wall_ms() - unix_ms <= _DATED_MS
            date = "" if is_recent else f" ({local(unix_ms, self._zone):%a %d %b %H:%M})"
            text = f"{self._name}{date}: {line.full_text()}"
            # A node's lines keep their order.
            later = itertools.takewhile(lambda row, node=line.node: node not in row[1], rows[::-1])
            same = next((nodes for other, nodes in later if line.node and other == text), None)
            if same:
                same.append(line.node)
            else:
                rows.append((text, [line.node]))
        return "\n".join(text.replace(NODE, ", ".join(nodes)) for text, nodes in rows)
