"""Knows what is wrong now. Tells each fault when it begins and when it is over, but not too often.

Each line uses up some of its subject's budget. A fault that begins is told all the same, so the
owner never believes in vain that all is well. Any other change waits for the budget, and is then
told with a count of those that were left out.
"""

from collections import defaultdict
from collections.abc import Collection
from dataclasses import dataclass

from raftnow.client.connection.link import clock_ms
from raftnow.tools.admin.monitor.messages.budget import Budget
from raftnow.tools.admin.monitor.messages.condition import NODE, Condition
from raftnow.tools.admin.monitor.messages.outbox import GATHER_MS, Outbox
from raftnow.tools.admin.monitor.messages.wording import span_text

_DEBT = 2  # Faults that begin overdraw a budget by at most this many lines.
_WELL = Condition("")


@dataclass
class _Subject:
    """One thing that can be wrong. Times are those of `clock_ms`."""

    seen_state: str = ""
    seen_ms: int = 0  # when that was first seen
    present: Condition = _WELL  # It has lasted for its `hold_ms`.
    present_ms: int = 0
    told: Condition = _WELL
    began_ms: int | None = None  # of the told fault, unless that is older than this monitor
    failures: int = 0  # since then


class Faults:
    """Takes conditions, and adds their changes to `outbox`."""

    def __init__(self, outbox: Outbox) -> None:
        self._outbox = outbox
        self._subjects: dict[str, _Subject] = defaultdict(_Subject)
        self._untold: dict[str, None] = {}  # It keeps their order.
        self._budgets: dict[str, Budget] = defaultdict(Budget)
        self._paid_ms: dict[str, int] = {}  # when a group's budget has last paid for a message

    @property
    def subjects(self) -> Collection[str]:
        """All that have ever been seen to be wrong."""
        return self._subjects.keys()

    def present(self, name: str) -> Condition:
        return self._subjects[name].present if name in self._subjects else _WELL

    def wrong(self) -> list[Condition]:
        """Return what a report must name."""
        present = (subject.present for subject in self._subjects.values())
        return [condition for condition in present if condition.state and condition.is_reported]

    def has_suspects(self) -> bool:
        """Return True if something seems to be wrong, but has not lasted long enough to count."""
        return any(each.seen_state and not each.present.state for each in self._subjects.values())

    def assume(self, name: str, condition: Condition) -> None:
        """Take a state that is older than this monitor. It gets no line, as a report follows."""
        if condition.state or name in self._subjects:
            self._subjects[name] = _Subject(condition.state, present=condition, told=condition)

    def see(self, name: str, condition: Condition) -> bool:
        """Take the state of the subject `name`. Return True if that has changed for good."""
        if not (condition.state or name in self._subjects):
            return False
        subject, now_ms = self._subjects[name], clock_ms()
        if condition.state != subject.seen_state:
            subject.seen_state = condition.state
            subject.seen_ms = now_ms
        if condition.state == subject.present.state:
            subject.present = condition  # Its figures may have changed.
            return False
        if now_ms - subject.seen_ms < condition.hold_ms:
            return False

        subject.failures += not subject.present.state
        subject.present = condition
        subject.present_ms = subject.seen_ms
        if condition.state == subject.told.state:
            self._untold.pop(name, None)  # The fault is back before its end was told.
        else:
            self._untold[name] = None
            self._tell_if_allowed(name)
        return True

    def step(self) -> None:
        """Tell what has waited for its budget."""
        for name in list(self._untold):
            self._tell_if_allowed(name)

    def _tell_if_allowed(self, name: str) -> None:
        subject = self._subjects[name]
        present, is_new_fault = subject.present, not subject.told.state
        if not self._pay(name, present.group, is_forced=is_new_fault):
            return

        del self._untold[name]
        self._outbox.add_fault(_line(subject), present.node, subject.present_ms)
        subject.told = present
        if is_new_fault:
            subject.began_ms = subject.present_ms
        elif not present.state:
            subject.failures = 0

    def _pay(self, name: str, group: str, is_forced: bool) -> bool:
        """Charge a line to its budget, and return True. Return False if it must wait."""
        if group in self._paid_ms and clock_ms() - self._paid_ms[group] < GATHER_MS:
            return True  # It goes into a message that is paid for.
        budget = self._budgets[group or name]
        if budget.allows():
            if group:
                self._paid_ms[group] = clock_ms()
        elif not is_forced:
            return False
        budget.use(_DEBT)
        return True


def _line(subject: _Subject) -> str:
    """Return the text of the present state, with what the owner has missed since the last line."""
    present, told = subject.present, subject.told
    if present.state:
        return present.text + present.detail

    after = ""
    if subject.began_ms is not None:
        span = span_text(subject.present_ms - subject.began_ms)
        after = f" after {span}" if span else ""
        if subject.failures > 1:
            after += f", with {subject.failures} failures in that time"
    if present.text:
        return present.text + after
    return f"over{after}: {told.text.replace(NODE, told.node)}"
