"""The report of what is wrong now, and when it is due. It is worded just before it is sent."""

from collections import Counter
from collections.abc import Iterator, Sequence
from datetime import date, timedelta, tzinfo
from typing import Any

from raftnow.client.connection.link import clock_ms
from raftnow.client.text.printing import printable
from raftnow.tools.admin.history.times import DAY_MS, HOUR_MS, local, wall_ms
from raftnow.tools.admin.monitor.messages.budget import Budget
from raftnow.tools.admin.monitor.messages.condition import NODE, Condition
from raftnow.tools.admin.monitor.messages.wording import span_text
from raftnow.tools.admin.status import report as status
from raftnow.tools.admin.status.facts import Node

# What is counted between two reports.
RESTARTS = "restarts"
SEEN_CRASHES = "seen crashes"
LOGGED_CRASHES = "logged crashes"  # Some of these may also have been seen.
GAPS = "gaps"  # in what the monitor knows of the nodes
SKIPS = "skips"  # of the store's changes
DROPS = "drops"  # of lines that could not be sent


class Report:
    """What has happened since the last report. `saved` is an earlier monitor's `to_save()`, or {}.

    Args:
        daily: The time after midnight in `zone` at which a report is always due, or None.
        off_ms: For how long no monitor has recorded anything before this one.
    """

    def __init__(
        self, saved: dict[str, Any], daily: timedelta | None, zone: tzinfo | None, off_ms: int
    ) -> None:
        self.counts: Counter[str] = Counter(saved.get("counts", {}))
        self.counts[GAPS] += 1
        self._sent_ms: int | None = saved.get("sent_ms")  # in Unix time
        self._daily = daily
        self._zone = zone
        self._off_ms = off_ms
        self._is_first = True
        self._drop_budget = Budget(3, 6 * HOUR_MS)  # A flood of new keys drops lines all day.
        self._day = self._today()
        self._reminder_ms = clock_ms() + DAY_MS

    def to_save(self) -> dict[str, Any]:
        return {"counts": self.counts, "sent_ms": self._sent_ms}

    def _today(self) -> date:
        """Return the date, which changes at the daily time."""
        return (local(wall_ms(), self._zone) - (self._daily or timedelta())).date()

    def is_due(self, is_anything_wrong: bool) -> bool:
        if not is_anything_wrong and self._daily is None:
            self._reminder_ms = clock_ms() + DAY_MS
        if self._is_first or (self.counts[DROPS] and self._drop_budget.allows()):
            return True
        if self._daily is None:
            return clock_ms() >= self._reminder_ms
        # The end of summer time repeats an hour, and so may bring back yesterday.
        is_new_day = (self._day - self._today()).days not in (0, 1)
        return is_new_day or clock_ms() >= self._reminder_ms + 2 * HOUR_MS  # The clock is wrong.

    def note_sent(self, counts: Counter[str]) -> None:
        """Record that the service has taken a report with these `counts`."""
        if counts[DROPS]:
            self._drop_budget.use()
        self.counts -= counts
        self._sent_ms = wall_ms()
        self._is_first = False
        self._day = self._today()
        self._reminder_ms = clock_ms() + DAY_MS

    def lines(
        self, wrong: Sequence[Condition], is_sure: bool, last: status.Report | None, width: int
    ) -> list[str]:
        """Return the report, in lines of up to `width` characters where that is possible.

        It `is_sure` unless something seems to be wrong. `last` is the current report of `status`.
        """
        lines: list[str] = []
        for joint, opening, text in self._parts(wrong, is_sure, last):
            if lines and len(lines[-1] + joint + text) <= width:
                lines[-1] += joint + text
            else:
                lines.append(opening + text)
        return lines

    def _parts(
        self, wrong: Sequence[Condition], is_sure: bool, last: status.Report | None
    ) -> Iterator[tuple[str, str, str]]:
        """Yield (what joins it to a line, what begins a line with it, text)."""
        if self._is_first:
            span = span_text(self._off_ms)
            yield "", "", "the monitor has started" + (f", after {span}" if span else "")
        for number, text in enumerate(_texts(wrong)):
            yield "; " if number else ". Still wrong: ", "still wrong: ", text
        if not wrong and is_sure:
            yield ". A", "a", "ll is well"
        elif not wrong and not self._is_first:
            yield "", "", "no fault is confirmed"

        yield ". ", "", _nodes_text(last)
        if self._sent_ms is not None:
            yield "; ", "", f"{_since(wall_ms() - self._sent_ms)}: {self._incidents()}"
        for note in self._notes(last):
            yield "; ", "", note

    def _incidents(self) -> str:
        counts = self.counts
        crashes = max(counts[SEEN_CRASHES], counts[LOGGED_CRASHES])
        restarts = _count_text(counts[RESTARTS], "restart", "restarts", counts[GAPS] > 0)
        # An app that keeps failing in the same way looks like a single crash.
        return f"{restarts}, {_count_text(crashes, 'crash', 'crashes', counts[GAPS] + crashes > 0)}"

    def _notes(self, last: status.Report | None) -> Iterator[str]:
        """Yield what the monitor has not seen or not told."""
        distant = last.get("out_of_host_range", ()) if last else ()
        if labels := ", ".join(node.label for node in members(last) if node.id in distant):
            yield f"too far from this computer to see its app and restarts: {printable(labels)}"
        if self.counts[SKIPS]:
            yield "brief changes of watched keys may be missing"
        if self.counts[DROPS]:
            yield "some lines are left out"


def members(last: status.Report | None) -> list[Node]:
    if last is None or last["state"] == status.UNKNOWN:
        return []
    return [node for node in last["nodes"] if node.member in ("voter", "learner")]


def _nodes_text(last: status.Report | None) -> str:
    nodes = members(last)
    if not (last and nodes):
        return "It cannot see the cluster"
    awake = [node for node in nodes if node.id not in last["may_be_offline"]]
    distant = last.get("out_of_host_range", ())
    up = [node for node in awake if not node.unreachable or node.id in distant]
    sleepers = f", and {len(nodes) - len(awake)} that may sleep" if awake != nodes else ""
    return f"{len(up)} of {len(awake)} nodes{sleepers}"


def _texts(wrong: Sequence[Condition]) -> list[str]:
    """Return the text of each fault. Those that differ only in their node are joined."""
    nodes: dict[str, list[str]] = {}
    for condition in wrong:
        nodes.setdefault(condition.text, []).append(condition.node)
    return [text.replace(NODE, ", ".join(labels)) for text, labels in nodes.items()]


def _since(ms: int) -> str:
    if abs(ms - DAY_MS) <= 2 * HOUR_MS:
        return "since yesterday"
    return f"in the last {span_text(ms)}" if ms >= 2 * HOUR_MS else "since the last report"


def _count_text(count: int, one: str, several: str, may_be_more: bool) -> str:
    if not count:
        return f"no known {one}" if may_be_more else f"no {one}"
    return f"{'at least ' * may_be_more}{count} {one if count == 1 else several}"
