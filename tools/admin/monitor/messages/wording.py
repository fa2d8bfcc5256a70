"""Makes conditions of an app's errors, and of the problems of `status`."""

from collections.abc import Callable, Collection, Iterator

from raftnow.client.status.app_status import AppError, AppStatus
from raftnow.client.text.printing import printable
from raftnow.tools.admin.history.times import DAY_MS, HOUR_MS, MINUTE_MS
from raftnow.tools.admin.monitor.messages.condition import NODE, Condition
from raftnow.tools.admin.status.report import UNKNOWN, FailedCheck, Report

# Two runs of `status` in a row must find a problem, or its end. They are over a minute apart.
CONFIRMED_MS = 50_000
# A push or a self-test gets this long before the owner is told that a node lacks the app.
_OTHER_APP_MS = 120_000
ROLLBACK = "rollback"  # the group of the conditions from `of_rollback`
_CHECK = "check/"
# The messages of these checks have only names and figures of the nodes. Those of the others may
# have a value, a setting, an address or a board's output.
_HARMLESS_CHECKS = frozenset(
    """leader commits second_voter spare_voter free_space store_report equal_stores gateway_report
    reachable in_range probe signal frame_loss restarts memory flash_wear flash_sectors
    app_everywhere same_app time_of_day boards unflashed joining names shared_settings capacity
    secret rebuild""".split()
)
_OWN_TEXTS = {
    "link": "the monitor's link to the cluster has failed",
    "crash": "a board on USB has crashed",
    "gateway": "the gateway to Home Assistant does not work",
}
_ENDS = {"leader": "the cluster has a leader again", "link": "the monitor's link works again"}
_TRIAL_MS = 120_000  # A rollback is over once the next app has lasted this long.
_ABSENCE_CHECKS = "reachable", "power"


def span_text(ms: int) -> str:
    """Return "12 minutes", or "". It is coarse, so that nodes that recover together share it."""
    for unit, unit_ms in ("days", DAY_MS), ("hours", HOUR_MS), ("minutes", MINUTE_MS):
        if ms >= 2 * unit_ms:
            return f"{round(ms / unit_ms)} {unit}"
    return "a minute" if ms >= MINUTE_MS // 2 else ""


def of_app(node: str, app: AppStatus) -> Condition:
    """Return the condition of the app that runs on the node with the label `node`."""
    if app.runs_other_app:
        return Condition(app.app_error, f"{NODE}: {app.app_error}", _OTHER_APP_MS, node, "app")
    error = AppError.read(app.error)
    if error is None:
        end = "the previous app runs again" if app.failed else "the app works again"
        return Condition("", f"{end} on {NODE}", node=node, group="app")

    what = "a warning from" if error.is_warning else "the app failed on"
    text = f"{what} {NODE}: {printable(error.cause)}"
    return Condition(text, text, node=node, group="app", is_crash=not error.is_warning)


def of_rollback(node: str, app: AppStatus) -> Condition:
    """Like `of_app`, for a rollback. That lasts until the next push, and must hide no crash."""
    error = None if app.runs_other_app else AppError.read(app.failed)
    if error is None:
        return Condition("", f"the rollback is over on {NODE}", _TRIAL_MS, node, ROLLBACK)
    text = f"the new app failed on {NODE}, and was rolled back: {printable(error.cause)}"
    return Condition(text, text, node=node, group=ROLLBACK)


def of_status(
    report: Report, subjects: Collection[str], present: Callable[[str], Condition]
) -> list[tuple[str, Condition]]:
    """Return (subject, condition) for the problems in `report`, and for the `subjects` that pass.

    `present(subject)` is what the monitor knows so far.
    """
    found: dict[str, Condition] = {}
    for problem in report["problems"]:
        check, node = problem["check"], problem.get("node", "")
        subject = f"{_CHECK}{check}/{node}"
        hold_ms = CONFIRMED_MS
        if check in _ABSENCE_CHECKS and report["leader"] not in report.get("out_of_host_range", ()):
            # Unless the leader is distant, the monitor sees a dead node by itself. But it misses
            # one that keeps coming back for a moment.
            has_own_line = present(f"node/{node}").state or report["leader"] is None
            if has_own_line and not present(subject).state:
                continue
            hold_ms *= 2
        if not _has_other_line(check, report):
            is_reported = check != "in_range"
            condition = Condition("failed", _text(problem), hold_ms, is_reported=is_reported)
            found.setdefault(subject, condition._replace(group=check))
    return [*found.items(), *_not_found(report, set(subjects) - found.keys(), present)]


def _not_found(
    report: Report, subjects: Collection[str], present: Callable[[str], Condition]
) -> Iterator[tuple[str, Condition]]:
    distant = set(map(str, report.get("out_of_host_range", ())))
    for subject in sorted(subject for subject in subjects if subject.startswith(_CHECK)):
        check, _, node = subject.removeprefix(_CHECK).partition("/")
        if _has_run(check, node, report) and (node not in distant or check in _ABSENCE_CHECKS):
            yield subject, Condition("", _ENDS.get(check, ""), CONFIRMED_MS, group=check)
        elif node in distant:  # The report says that this node cannot be seen.
            yield subject, present(subject)._replace(is_reported=False)


def _text(problem: FailedCheck) -> str:
    check = problem["check"]
    if check in _HARMLESS_CHECKS:
        return printable(problem["message"])
    what = _OWN_TEXTS.get(check, f"the check {check} fails")
    return f"{what}: see 'raftnow status'"


def _has_other_line(check: str, report: Report) -> bool:
    """Return True if the problem of `check` is told as that of a node or of its app."""
    if check == "spare_voter":
        return report["voters_reachable"] < report["voters"]
    return check == "app_error"


def _has_run(check: str, node: str, report: Report) -> bool:
    """Return True if `report` would have a problem of `check` on the `node`, if there were one."""
    if report["state"] == UNKNOWN:
        return False
    if check == "link":
        return True
    is_silent = any(str(each.id) == node and each.unreachable for each in report["nodes"])
    return check in _ABSENCE_CHECKS or (report["leader"] is not None and not is_silent)
