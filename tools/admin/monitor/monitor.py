"""Follows a cluster for months. It writes changes and events to the history, and tells the owner.

Each step first observes, then tells, and then writes. So a file that cannot be written stops
nothing else.

It feeds frames to a bare Model. `Live` would keep a timeline, and believe a simulator's reports.
"""

import contextlib
import logging
import math
import threading
import time
from collections.abc import Callable
from typing import NamedTuple

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.connection.link import Link, LinkError, clock_ms
from raftnow.client.connection.tasks import Task, complete
from raftnow.client.errors import UserError
from raftnow.client.text.store_text import Key, Value
from raftnow.client.tracebacks import safe_traceback
from raftnow.tools.admin import status
from raftnow.tools.admin.history.database import Writer
from raftnow.tools.admin.monitor import event_finder
from raftnow.tools.admin.monitor.cluster_follower import ClusterFollower, Step
from raftnow.tools.admin.monitor.messages.main import SUBJECT, Messages
from raftnow.tools.admin.monitor.messages.wording import ROLLBACK
from raftnow.tools.admin.monitor.recorder import Recorder
from raftnow.tools.admin.status.report import Report

_log = logging.getLogger(__name__)

POLL_S = 0.1
STATUS_S = 60
REPORT_MS = 3 * STATUS_S * 1000  # After three runs of `status`, a report is not current.
PATIENCE_MS = 30_000  # After this long without confirmed values, a new link may be tried.
_RELOAD_MS = 30_000  # The cluster file is read this often, because the owner may add a board.
_SEND_S = 0.5  # between two looks into the outbox
_FAILED_MS = 300_000  # An app counts as failed for this much longer, so that no scrape misses it.
_WITHHOLDS_TIME = "does not set the time, because this computer's clock is behind the history"


class CheckedStatus(NamedTuple):
    """A `report` of `status`, with its time by `clock_ms`."""

    report: Report
    steady_ms: int


class Monitor:
    """Writes the history of the cluster in `cluster_file` to `file`, and keeps `keep_days` of it.

    Args:
        say: Gets a message when the monitor cannot work, and when it can again.
        messages: Tells the owner, or None.
        sets_time: True to give the cluster this host's time when it has none.
    """

    def __init__(
        self,
        cluster_file: str,
        file: Writer,
        keep_days: int,
        say: Callable[[str], object],
        messages: Messages | None = None,
        sets_time: bool = False,
    ) -> None:
        self._cluster_file = cluster_file
        self._file = file
        self._recorder = Recorder(file, keep_days, self._note_trouble)
        self._say = say
        self._messages = messages
        self._sets_time = sets_time
        self._withholds_time = False
        self._values: dict[Key, Value] = {}
        self._values_until_ms = 0  # how long they are current
        self._failed_ms: dict[str, int] = {}  # when each node's app was last seen to have failed
        self._status: CheckedStatus | None = None
        self._status_due_ms = math.inf  # until `run`
        self._told_status: CheckedStatus | None = None
        self._trouble = ""  # what `say` has got last

    # Other threads may use these four.

    @property
    def is_recording(self) -> bool | None:
        """Whether the file can be written. None until that is known."""
        return self._recorder.is_recording

    def current_values(self) -> dict[Key, Value]:
        """Return the values of the store, or {} unless a quorum has just confirmed them."""
        return self._values if clock_ms() <= self._values_until_ms else {}

    def current_status(self) -> CheckedStatus | None:
        checked = self._status
        return checked if checked and clock_ms() - checked.steady_ms <= REPORT_MS else None

    def failed_apps(self) -> list[str]:
        """Return the labels of the nodes whose app has failed within the last few minutes."""
        return [node for node, ms in self._failed_ms.items() if clock_ms() - ms <= _FAILED_MS]

    def run(self) -> None:
        """Follow the cluster until KeyboardInterrupt."""
        self._status_due_ms = clock_ms()
        if self._messages:
            threading.Thread(target=self._keep_sending, daemon=True).start()
        try:
            while True:
                cluster = None
                try:
                    cluster = ClusterConfig.load(self._cluster_file)
                    self.follow(cluster)
                except UserError as error:  # For example, there is no network.
                    if cluster and isinstance(error, LinkError):
                        self._note_status(status.of_link_error(cluster, error))
                    self._note_trouble(f"{error}. Trying again")
                    self._wait_without_link()
        finally:
            self._save_messages(is_last=True)

    def _keep_sending(self) -> None:
        assert self._messages
        while True:
            self._messages.send_if_due()
            time.sleep(_SEND_S)

    async def _check_status(self, link: Link) -> None:
        began_ms = link.now_ms()
        try:
            cluster = ClusterConfig.load(self._cluster_file)
            try:
                report = await status.check(cluster, beside=link)
            except LinkError as error:
                report = status.of_link_error(cluster, error)
            # If this host has stalled meanwhile, its requests have timed out. Then it asks again.
            if link.transport.listening_since_ms > began_ms:
                return
            self._note_status(report)
        except Exception as error:  # The last report then ages, which raises an alert.
            _log.warning("the monitor's status has failed: %s", safe_traceback(error))
        self._status_due_ms = clock_ms() + 1000 * STATUS_S

    def _note_status(self, report: Report) -> None:
        self._status = CheckedStatus(report, clock_ms())

    def _wait_without_link(self) -> None:
        end_ms = clock_ms() + PATIENCE_MS
        while clock_ms() < end_ms:
            if self._messages:
                self._tell_of_status(self._messages)
            self._save_messages()
            time.sleep(POLL_S)

    def follow(self, cluster: ClusterConfig) -> None:
        """Follow `cluster`, until another link may do better. Raises UserError."""
        follower = ClusterFollower(cluster, self._file, self._sets_time)
        with contextlib.closing(follower):
            confirmed_ms = loaded_ms = clock_ms()
            link, checking = follower.link, None
            try:
                while True:
                    self._step(follower)
                    now_ms = clock_ms()
                    if now_ms <= self._values_until_ms:
                        confirmed_ms = now_ms
                    elif now_ms - confirmed_ms >= PATIENCE_MS:
                        confirmed_ms = now_ms
                        if self._needs_new_link(link, follower.silence_ms(), cluster):
                            return
                    if now_ms - loaded_ms >= _RELOAD_MS:
                        loaded_ms = now_ms
                        with contextlib.suppress(UserError):  # A typo must not stop the recording.
                            follower.finder.take_boards(ClusterConfig.load(self._cluster_file))
                    if checking is None and now_ms >= self._status_due_ms:
                        checking = Task(self._check_status(link))
                    if checking is None:
                        time.sleep(POLL_S)
                    elif complete(link.until(checking.step, POLL_S, is_patient=True)):
                        checking = None
            finally:
                if checking:
                    checking.cancel()
                self._recorder.end_span()

    def _needs_new_link(self, link: Link, silence_ms: int, cluster: ClusterConfig) -> bool:
        """Say that no values are confirmed. Return True if a new link to `cluster` may help."""
        why = link.diagnostics.how_to_learn_more()
        self._note_trouble(f"no majority confirms the values: {why}")
        return silence_ms >= PATIENCE_MS or ClusterConfig.load(self._cluster_file) != cluster

    def _step(self, follower: ClusterFollower) -> None:
        at_ms = self._recorder.now_ms()
        step = follower.step(at_ms)
        if self._status:
            step.observations.append(event_finder.health(self._status.report))
            step.observations.extend(event_finder.firmware(self._status.report))
        if step.withholds_time and not self._withholds_time:
            self._say(f"the monitor {_WITHHOLDS_TIME}")
        self._withholds_time = step.withholds_time
        self._publish(step)
        if self._messages:
            self._tell(self._messages, step)
        self._save_messages()
        self._recorder.write(follower.store_follower, step, at_ms)

    def _publish(self, step: Step) -> None:
        """Update what other threads read. They get whole objects, which never change."""
        if step.store:
            self._values = step.store.values
            self._values_until_ms = clock_ms() + step.valid_ms
        for seen in step.observations:
            condition = seen.condition
            if (
                condition
                and condition.state
                and (condition.is_crash or condition.group == ROLLBACK)
            ):
                self._failed_ms = self._failed_ms | {condition.node: clock_ms()}

    def _tell(self, messages: Messages, step: Step) -> None:
        for seen in step.observations:
            if seen.condition:
                messages.see(seen.subject, seen.condition)
            if seen.crashed:
                messages.see_crash(*seen.crashed)
        for change in step.changes:
            messages.see_values(change.store.values, change.may_skip)
        if step.store and step.is_newly_confirmed:
            messages.see_values(step.store.values)
            messages.see_trouble("values", "")
        messages.see_trouble("time", _WITHHOLDS_TIME if step.withholds_time else "")
        self._tell_of_status(messages)

    def _tell_of_status(self, messages: Messages) -> None:
        """Pass on a new report of `status`, and the monitor's own trouble."""
        checked = self.current_status()
        if checked and checked is not self._told_status:
            self._told_status = checked
            messages.see_status(checked.report)
            # Without a leader, that report already says why there are no values.
            if checked.report["leader"] and checked.steady_ms > self._values_until_ms + PATIENCE_MS:
                messages.see_trouble("values", "gets no confirmed values: see its output")
        messages.see_trouble("status", "" if checked else "cannot check the cluster's health")
        if self.is_recording is not None:
            error = self._recorder.error
            messages.see_trouble("file", error and f"cannot write its history: {error}")
        messages.step()

    def _save_messages(self, is_last: bool = False) -> None:
        if self._messages:
            self._recorder.keep(SUBJECT, self._messages.to_save(is_last))

    def _note_trouble(self, trouble: str) -> None:
        if trouble != self._trouble:
            self._say(trouble or "recording again")
            self._trouble = trouble
