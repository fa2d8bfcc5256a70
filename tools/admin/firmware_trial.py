"""The host's side of a trial of new firmware: start it, judge it, and confirm or end it."""

import contextlib
from collections.abc import Callable
from typing import NamedTuple

from raftnow.client.connection.link import LinkError
from raftnow.client.connection.tasks import complete
from raftnow.client.errors import BoardError
from raftnow.client.operations.slots import SILENT_S, Content, Refused, RemoteSlots, Silent
from raftnow.client.protocol import queries
from raftnow.client.protocol.mirror import Boot
from raftnow.client.protocol.requests import ReadRequest
from raftnow.client.status.app_status import AppError, AppStatus
from raftnow.client.status.firmware import FirmwareReport
from raftnow.client.status.query import Answer, Query
from raftnow.client.text.advice import command_line
from raftnow.client.text.printing import printable
from raftnow.firmware.node.admin import ADMIN_RESTART
from raftnow.firmware.node.update_requests import TRIAL_MS
from raftnow.raft.wire.message import LINEARIZABLE, STALE

WELL_S = 10  # A node must work for this long on its new firmware.
_PATIENCE_S = 60  # A node that answers, but does not work by then, is restarted.
_HARM_S = 100  # The rest of the cluster gets longer, because a gateway may have to find the router.
RETURN_S = TRIAL_MS / 1000 + 40  # By then, a node has given up its trial, and has rejoined.
_READ_S = 3
_PAUSE_S = 0.5


class TrialFailed(BoardError):
    """A node has not kept its new firmware."""


class _Setback(NamedTuple):
    """What stands against the new firmware."""

    why: str
    is_elsewhere: bool = False  # It shows in the rest of the cluster.
    ends_trial_of: Boot | None = None  # The host's patience is over, so it restarts the node.


class Trial:
    """A trial of `content` on the node of `slots`.

    Create it before the transfer, which may disturb the app that the new firmware must match.

    Raises:
        Silent: The node does not answer.
    """

    def __init__(self, slots: RemoteSlots, content: Content) -> None:
        self._slots = slots
        self._link = slots.link
        self._content = content
        self._old_slot: int | None = None
        self._old_boot, self._old_app = self._read_app()
        self._restarts: int | None = None  # the node's count of crashes and power cuts

    def _read_app(self) -> tuple[Boot, AppStatus]:
        for _ in range(SILENT_S // _READ_S):
            reading = self._read(queries.APP_STATUS, STALE)
            if reading.boot and reading.values:
                return reading.boot, reading.values
        raise Silent(f"{self._slots.label} does not answer")

    def begin(self) -> None:
        """Let the node restart from its idle slot. Raises Refused or Silent if it does not."""
        self._old_boot, app = self._read_app()
        self._old_slot = self._slots.running_number()
        is_same_app = app.running_app == self._old_app.running_app
        if not is_same_app or app.since_s > self._old_app.since_s:
            self._old_app = app
        with contextlib.suppress(LinkError):  # It may have restarted, and only its answer is lost.
            self._slots.start(self._content, self._old_boot)

    def confirm_if_well(self, harm: Callable[[], str] = lambda: "") -> None:
        """Confirm the new firmware once the node has worked for WELL_S.

        Args:
            harm: Returns how the rest of the cluster is worse off than before the update, or "".
                That may pass.

        Raises:
            TrialFailed: It has not. The node is back on its old firmware, or the message says so.
        """
        end_s = self._link.monotonic_s() + RETURN_S
        setback = self._judge(harm, end_s)
        if setback is None:
            return
        if setback.ends_trial_of:
            link = self._link
            epoch = setback.ends_trial_of.epoch
            link.client.admin_request(self._slots.node, ADMIN_RESTART, epoch, link.now_ms())
        _, report = self._await_return(end_s)
        raise TrialFailed(self._failure_text(setback, report))

    def _judge(self, harm: Callable[[], str], end_s: float) -> _Setback | None:
        """Watch the node until it is confirmed. Otherwise return what has stood against it last."""
        began_s = self._link.monotonic_s()
        well_since_s = None
        longest_run_s = 0
        setback = _Setback("it never answered on the new one")
        while (now_s := self._link.monotonic_s()) < end_s:
            boot, report = self._report_after_restart()
            if report and report.slot == self._old_slot:
                break
            if boot is None:
                well_since_s = None
            else:
                app = self._read(queries.APP_STATUS, LINEARIZABLE).values
                longest_run_s = max(longest_run_s, app.since_s if app else 0)
                elsewhere = ""
                if problem := self._problem_with(app):
                    well_since_s = None
                elif well_since_s is None:
                    well_since_s = now_s
                elif now_s - well_since_s >= WELL_S:
                    if longest_run_s < self._needed_run_s():
                        problem = "its app did not keep running"
                    elif not (elsewhere := harm()) and not (problem := self._confirm()):
                        return None
                why = problem or elsewhere
                setback = _Setback(why or "it restarted during its trial", bool(elsewhere))
                if why and now_s - began_s > (_PATIENCE_S if problem else _HARM_S):
                    return setback._replace(ends_trial_of=boot)
            self._pause()
        return setback

    def _failure_text(self, setback: _Setback, report: FirmwareReport | None) -> str:
        """Explain a failed trial. `report` is from the old firmware, if that has answered."""
        label, why = self._slots.label, setback.why
        if report is None:
            if self._link.transport.silence_reason():
                why = "this computer has lost its link"
            return (
                f"{label} was not confirmed, because {why}. It should be back on its old firmware:"
                f" if {command_line('status')} does not show that, switch it off and on."
                f" {self._see_logs(may_be_power=False)}"
            )
        advice = self._see_logs(may_be_power=not setback.ends_trial_of)
        if not report.is_rolled_back:
            why = "it did not start the new one"
        elif setback.is_elsewhere:
            advice = f"See {command_line('logs')}"
        return f"{label} runs its old firmware again, because {why}. {advice}"

    def _see_logs(self, may_be_power: bool) -> str:
        node = self._slots.node
        advice = f"See {command_line('logs', self._link.client.names.get(node) or node)}"
        if may_be_power:  # That leaves nothing in the log.
            advice += ": if it shows no cause, check the node's power, and run this again"
        return advice

    def await_return(self) -> tuple[bool, FirmwareReport | None]:
        """Confirm nothing, and wait until the node runs its old slot.

        Return whether it was seen on trial, and its report afterwards, or None without one.
        """
        return self._await_return(self._link.monotonic_s() + RETURN_S)

    def _await_return(self, end_s: float) -> tuple[bool, FirmwareReport | None]:
        was_on_trial = False
        while self._link.monotonic_s() < end_s:
            _, report = self._report_after_restart()
            if report and report.slot == self._old_slot:
                return was_on_trial, report
            was_on_trial |= bool(report and report.is_on_trial)
            self._pause()
        return was_on_trial, None

    def _report_after_restart(self) -> tuple[Boot | None, FirmwareReport | None]:
        reading = self._read(queries.FIRMWARE, STALE)
        if reading.values is None or reading.boot == self._old_boot:
            return None, None
        return reading.boot, reading.values

    def _problem_with(self, app: AppStatus | None) -> str:
        """Return how the answer to a linearizable read shows that the node is worse off, or ""."""
        if app is None:
            return "it did not rejoin the cluster"
        if self._has_new_failure(app):
            return f"its app failed ({printable(app.app_error)})"
        return "its app did not start" if self._old_app.name and not app.name else ""

    def _has_new_failure(self, app: AppStatus) -> bool:
        if app.failed and not self._old_app.failed:
            return True  # The cluster has rolled back a pushed app that was on trial.
        error = AppError.read(app.failure)
        if not error or error == AppError.read(self._old_app.failure):
            return False
        # A sensor or the Wi-Fi may not be ready at boot. The node shows that error for a minute.
        return error.exception != "OSError" or app.since_s < WELL_S

    def later_crash(self) -> str:
        """After the confirmation, return that the node has crashed or lost power, or ""."""
        restarts = self._read(queries.RESTARTS, STALE).values
        if restarts is None:
            return ""
        if self._restarts is not None and restarts > self._restarts:
            return f"{self._slots.label} has crashed or lost power on the new firmware"
        self._restarts = restarts  # A node that stays up sets its count to 0.
        return ""

    def later_failure(self, may_sleep: bool) -> str:
        """After the confirmation, return how the node or its app fails now, or "". That may pass.

        It may have been the first to lead on the new firmware, or to run the code inside a lock.
        """
        label = self._slots.label
        app = self._read(queries.APP_STATUS, STALE).values
        if app is None:
            return "" if may_sleep else f"{label} does not answer on the new firmware"
        if self._has_new_failure(app):
            return f"the app of {label} fails on the new firmware ({printable(app.app_error)})"
        return self.later_crash()

    def _needed_run_s(self) -> int:
        """Return for how long the app must run at a stretch. It may be one that ends or sleeps."""
        old_run_s = self._old_app.since_s
        return WELL_S if old_run_s > WELL_S else old_run_s // 2

    def _confirm(self) -> str:
        """Confirm the firmware if it could receive the next one. Otherwise return why not."""
        slots, content = self._slots, self._content
        self._restarts = self._read(queries.RESTARTS, STALE).values
        try:
            # Without data, this is a copy of the node's old firmware, which has just written it.
            if content.data and not slots.can_fill(content):
                return "it could not take another update (it reads or writes its flash wrongly)"
            slots.app_piece(0)
            slots.confirm(content)
        except (Refused, LinkError) as error:
            return f"it could not take another update ({error})"
        return ""

    def _read(self, query: Query[Answer], level: int) -> ReadRequest[Answer]:
        link = self._link
        reading = link.client.read(self._slots.node, link.now_ms(), level, query)
        # The link may go through the very node that restarts.
        with contextlib.suppress(LinkError):
            complete(link.until(lambda: reading.finished, _READ_S))
        link.client.cancel(reading, link.now_ms())
        return reading

    def _pause(self) -> None:
        complete(self._link.sleep(_PAUSE_S, is_patient=True))
