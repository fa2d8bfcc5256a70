"""Takes all that the monitor sees, and sends the owner's messages."""

import json
import threading
from collections.abc import Callable, Mapping
from datetime import timedelta, tzinfo
from typing import NamedTuple, Protocol

from raftnow.client.connection.link import clock_ms
from raftnow.client.text.store_text import Key, Value
from raftnow.tools.admin.history.database import Fact, Writer
from raftnow.tools.admin.history.times import wall_ms
from raftnow.tools.admin.monitor.messages import report, wording
from raftnow.tools.admin.monitor.messages.condition import Condition
from raftnow.tools.admin.monitor.messages.faults import Faults
from raftnow.tools.admin.monitor.messages.keys import Keys
from raftnow.tools.admin.monitor.messages.outbox import Outbox
from raftnow.tools.admin.monitor.messages.restarts import Incidents, RestartFinder
from raftnow.tools.admin.status import report as status

SUBJECT = "messages"  # of the fact in the history that keeps `Messages.to_save`
_TROUBLE_MS = 100_000  # The owner is told of the monitor's own trouble if it lasts this long.
# The first report waits this long, in which a dead node shows. It also waits for `status`.
_FIRST_LOOK_MS = 8000
_FIRST_LOOK_MAX_MS = 30_000
_STATUS_MS = 180_000  # A report of `status` is not current after three of its runs.
_RETRY_MS = 10_000  # It doubles with each failure.
_RETRY_MAX_MS = 300_000


class Service(Protocol):
    """Delivers messages of up to `characters_max` to the owner."""

    characters_max: int

    def failure_to_send(self, text: str) -> str:
        """Send `text`. Return "" if the service has taken it, or else why not. This may block."""
        ...


class Recipient(NamedTuple):
    """The owner of the cluster `name`, who lives in `zone`, and may want a `daily` report."""

    service: Service
    name: str
    zone: tzinfo | None = None
    daily: timedelta | None = None


class Messages:
    """Tells `recipient` of the cluster and of `keys`. It goes on from what `file` has kept.

    It calls `say` when the service fails, and when it works again. One thread calls `send_if_due`,
    and another all the rest. It needs no disk, so a full one silences nothing.
    """

    def __init__(
        self, recipient: Recipient, keys: Keys, file: Writer, say: Callable[[str], object]
    ) -> None:
        saved = json.loads(str(file.facts.get(SUBJECT, Fact()).state) or "{}")
        off_ms = wall_ms() - file.end_ms if file.end_ms else 0
        self._service = recipient.service
        self._say = say
        self._keys = keys
        self._outbox = Outbox(recipient.name, recipient.zone, self._service.characters_max)
        self._faults = Faults(self._outbox)
        self._restart_finder = RestartFinder(saved.get("boots", {}))
        self._restarts = Incidents(self._outbox, "restarted")
        self._crashes = Incidents(self._outbox, "logged a crash")
        self._report = report.Report(
            saved.get("report", {}), recipient.daily, recipient.zone, off_ms
        )
        keys.restore(saved.get("told", {}))
        self._outbox.restore(saved)

        self._lock = threading.Lock()  # It is never held while the service is called.
        self._started_ms = clock_ms()
        self._is_first_look = True  # What is wrong meanwhile goes into the first report.
        self._status: status.Report | None = None
        self._status_ms = 0
        self._has_values = False
        self._saved = "", -1  # as text, and the outbox's revision in it
        self._failure = ""
        self._pause_ms = 0
        self._retry_ms = 0

    def see(self, subject: str, condition: Condition) -> None:
        with self._lock:
            self._see(subject, condition)

    def see_crash(self, node_id: int, label: str) -> None:
        """Take a crash that was found in a node's log."""
        with self._lock:
            if not self._restart_finder.has_self_test:
                self._report.counts[report.LOGGED_CRASHES] += 1
                if not self._has_failed_app(node_id):
                    self._crashes.add(label)

    def _see(self, subject: str, condition: Condition) -> None:
        if self._is_first_look:
            self._faults.assume(subject, condition)
        elif self._faults.see(subject, condition) and condition.is_crash:
            self._report.counts[report.SEEN_CRASHES] += 1

    def _has_failed_app(self, node_id: int) -> bool:
        return self._faults.present(f"app/{node_id}").is_crash

    def see_values(self, values: Mapping[Key, Value], may_skip: bool = False) -> None:
        """Take the store's `values`. If it `may_skip`, others may have come before."""
        with self._lock:
            self._report.counts[report.SKIPS] += may_skip and self._keys.watches_any
            for change in self._keys.changes(values):
                if self._has_values or not (self._is_first_look and change.raises_alarm):
                    self._outbox.add_change(change)
            self._has_values = True
            for subject, condition in self._keys.conditions(values):
                self._see(subject, condition)

    def see_status(self, checked: status.Report) -> None:
        """Take a new report. The same one must not come twice, as it would confirm itself."""
        with self._lock:
            self._forget_old_status()
            self._status, self._status_ms = checked, clock_ms()
            self._saved = "", -1
            self._report.counts[report.GAPS] += checked["state"] == status.UNKNOWN
            faults = self._faults
            for subject, condition in wording.of_status(checked, faults.subjects, faults.present):
                faults.see(subject, condition)
            for node in self._restart_finder.find(checked):
                if not self._has_failed_app(node.id):
                    self._report.counts[report.RESTARTS] += 1
                    self._restarts.add(node.label, ago_ms=1000 * (node.uptime_s or 0))

    def _forget_old_status(self) -> None:
        if self._status and clock_ms() - self._status_ms > _STATUS_MS:
            self._status = None
            self._report.counts[report.GAPS] += 1

    def see_trouble(self, part: str, trouble: str) -> None:
        """Take what is wrong with a `part` of the monitor, or "" if it works."""
        failed = Condition("failed", f"the monitor {trouble}", _TROUBLE_MS)
        with self._lock:
            self._faults.see(f"monitor/{part}", failed if trouble else Condition(""))

    def step(self) -> None:
        """Queue what has waited for its budget. Call this after each round of seeing."""
        with self._lock:
            look_ms = _FIRST_LOOK_MS if self._status else _FIRST_LOOK_MAX_MS
            self._is_first_look &= clock_ms() - self._started_ms < look_ms
            self._faults.step()
            node_count = len(report.members(self._status))
            self._restarts.step(node_count)
            self._crashes.step(node_count)
            self._report.counts[report.DROPS] += self._outbox.drop_excess()

    def to_save(self, is_last: bool = False) -> str:
        """Return the text for the fact SUBJECT. Unless it `is_last`, it may be a minute old."""
        with self._lock:
            if is_last or self._saved[1] != self._outbox.revision:
                saved = self._outbox.to_save() | {
                    "told": self._keys.to_save(),
                    "boots": self._restart_finder.boots,
                    "report": self._report.to_save(),
                }
                self._saved = json.dumps(saved), self._outbox.revision
            return self._saved[0]

    def send_if_due(self) -> None:
        """Send one message, if it is time for that."""
        with self._lock:
            if clock_ms() < self._retry_ms:
                return
            first, *rest = self._report_if_due() or [""]
            if not (first or self._outbox.is_due()):
                return
            message = self._outbox.begin_message(first)
            counts = self._report.counts.copy()

        failure = self._service.failure_to_send(message.text)

        with self._lock:
            self._outbox.end_message(message, is_sent=not failure)
            if message.has_report and not failure:
                self._report.note_sent(counts)
                for line in rest:
                    self._outbox.add_fault(line, "", clock_ms())
            self._pause_ms = min(2 * self._pause_ms or _RETRY_MS, _RETRY_MAX_MS) if failure else 0
            self._retry_ms = clock_ms() + self._pause_ms
        if failure != self._failure:
            self._failure = failure
            again = "sending messages again"
            self._say(f"cannot send a message: {failure}. Trying again" if failure else again)

    def _report_if_due(self) -> list[str]:
        alarms = [Condition("raised", text) for text in self._keys.alarms.values()]
        wrong = self._faults.wrong() + alarms
        if self._is_first_look or not self._report.is_due(bool(wrong)):
            return []
        self._forget_old_status()
        is_sure = self._status is not None and not self._faults.has_suspects()
        return self._report.lines(wrong, is_sure, self._status, self._outbox.width)
