"""The `raftnow config push` command: how the nodes differ from the cluster file, and the push."""

import hashlib
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from raftnow.client.config.board_config import NodeSettings
from raftnow.client.config.cluster_config import ClusterConfig, editing
from raftnow.client.config.node_settings import SettingsStatus, bundle_of
from raftnow.client.connection.link import Link, LinkError
from raftnow.client.errors import UserError
from raftnow.client.operations import admin
from raftnow.client.operations.members import current_members
from raftnow.client.protocol import queries
from raftnow.client.status import home_assistant
from raftnow.client.text.advice import command_line, followed_by
from raftnow.firmware.apps.app_files import number_of
from raftnow.firmware.apps.settings_files import USB_ONLY, comparable, unseal
from raftnow.firmware.apps.settings_rollout import TRIAL_MS, TURN_MS
from raftnow.firmware.node.admin import ADMIN_CONFIGURE
from raftnow.raft.wire.message import COUNTER_LIMIT, LINEARIZABLE, NOBODY, STALE, VOTER
from raftnow.tools.admin import Problem
from raftnow.tools.admin.hidden_keys import ALL_KEYS, Entries, entries_in
from raftnow.tools.admin.settings_text import (
    describe_differences,
    flatten,
    labels,
)
from raftnow.tools.admin.upload import send
from raftnow.tools.app import packing
from raftnow.tools.app.budget import Target

ANSWER_S = 5
POLL_S = 1
TRIES = 3
# The host stops waiting after this long without progress.
STALLED_S = (TURN_MS + TRIAL_MS) // 1000
# The nodes may search for the router for 15 s, and then wait 30 s for an address.
GATEWAY_S = 45
_OUTDATED = "the nodes have newer settings, from another copy of the cluster file"


@dataclass
class Plan:
    """What a push would change.

    Attributes:
        members: {id: role} of the voters and learners.
        reports: {id: SettingsStatus} of the members that answer.
        changes: {description of a difference: the nodes that have it}.
        usb_changes: The same for the settings that a push cannot change.
        with_less_heap: The nodes that begin to use a router, which leaves their app less memory.
        entries: The entries (before, after) of each node that may be the gateway.
    """

    members: dict[int, int]
    reports: dict[int, SettingsStatus]
    changes: dict[str, list[int]] = field(default_factory=dict)
    usb_changes: dict[str, list[int]] = field(default_factory=dict)
    with_less_heap: list[int] = field(default_factory=list)
    entries: list[tuple[Entries, Entries]] = field(default_factory=list)

    @property
    def unreachable(self) -> list[int]:
        """The members whose settings are unknown."""
        return [node for node in self.members if node not in self.reports]


class Outcome(NamedTuple):
    """The result of a push.

    Attributes:
        is_kept: False if the cluster has rolled back, or has been given other settings.
        failed: The nodes on which the settings have failed their trial.
        late: The members that do not have the cluster's settings yet.
    """

    is_kept: bool
    failed: list[int]
    late: list[int]


class GatewayOutcome(NamedTuple):
    """The result of `await_gateway`."""

    state: home_assistant.GatewayStatus | None  # by the leader's last report
    is_confirmed: bool  # Two reports in a row have shown it active.


async def read_reports(
    link: Link, nodes: Iterable[int], timeout_s: float
) -> dict[int, SettingsStatus]:
    """Return {id: SettingsStatus} of those `nodes` that answer in time."""
    readings = [
        link.client.read(node, link.now_ms(), STALE, queries.SETTINGS_STATUS) for node in nodes
    ]
    await link.until(lambda: all(reading.finished for reading in readings), timeout_s)
    reports = {reading.node: reading.values for reading in readings}
    return {node: report for node, report in reports.items() if report}


def problems(cluster: ClusterConfig, reports: dict[int, SettingsStatus]) -> list[Problem]:
    """Return the problems of the nodes that differ from the cluster file."""
    # Skip the nodes that report no digest of their settings, because they cannot be compared.
    configs = {node: cluster.node_config(node) for node in reports if reports[node].digest}
    need_push = [node for node in configs if reports[node].digest != configs[node]["digest"]]
    need_usb = [node for node in configs if reports[node].usb_digest != configs[node]["usb_digest"]]

    findings = []
    if need_push:
        what = f"the settings of {labels(cluster, need_push)} differ from the cluster file"
        advice = f"run {command_line('config push')} to see and apply the differences"
        # A negative `trial` means that pushed settings have failed on the node.
        if failed := [node for node in reports if reports[node].trial < 0]:
            what += ", and a push has failed on " + labels(cluster, failed)
            advice = (
                f"see {command_line('logs')} for the reason; correct the file, then run"
                f" {command_line('config push')}"
            )
        elif any(reports[node].running != reports[node].desired for node in need_push):
            advice = "wait: a push is in progress"
        elif _is_outdated(cluster, reports):
            advice = f"{_OUTDATED}, so use that copy"
        findings.append(Problem(message=what, hint=advice))
    if need_usb:
        names = f"{', '.join(USB_ONLY[:-1])} or {USB_ONLY[-1]}"
        what = f"the cluster file has another {names} than {labels(cluster, need_usb)}"
        findings.append(
            Problem(message=what, hint=f"these settings need USB: run {command_line('flash')}")
        )
    return findings


async def plan(link: Link, cluster: ClusterConfig) -> Plan:
    """Compare the settings of all nodes that answer with the cluster file.

    Raises:
        UserError: The cluster is unreachable, or the file is not fit for a push.
    """
    try:
        members = await current_members(link)
    except LinkError as error:
        advice = "A new secret or cluster name cannot be pushed: it needs USB"
        if cluster.restore_from:
            command = command_line("cluster rebuild")
            advice = f"A rebuild has not restored the store yet: run {command} again"
        raise LinkError(followed_by(error, advice))

    push_plan = Plan(members, await read_reports(link, members, ANSWER_S))
    if text := cluster.missing_nodes_text(push_plan.reports):
        raise UserError(
            f"{text}: use the file with which that node was flashed. If no file has all nodes, move"
            f" this one away, plug in a node, and adopt the cluster with"
            f" {command_line('flash --all')}"
        )
    if any(report.revision == COUNTER_LIMIT - 1 for report in push_plan.reports.values()):
        raise UserError(
            "somebody with the secret has pushed the last possible revision: run"
            f" {command_line('cluster rebuild')}"
        )
    if not _eligible_voters(cluster, members):
        raise UserError("no node could vote: remove vote = false from the sections of some boards")

    for node in push_plan.reports:
        await _add_differences(push_plan, link, cluster, node)
    return push_plan


async def _add_differences(push_plan: Plan, link: Link, cluster: ClusterConfig, node: int) -> None:
    """Add to `push_plan` how one node differs from the cluster file."""
    report = push_plan.reports[node]
    config = cluster.node_config(node)
    needs_push = report.digest != config["digest"]
    needs_usb = report.usb_digest != config["usb_digest"]
    if not needs_push and not needs_usb:
        if report.running != report.desired:
            # The node matches the file, but the last push told it to use different settings. Either
            # it has not tried them yet, or they have failed.
            push_plan.changes.setdefault("withdraw the last push", []).append(node)
        return

    new = flatten(comparable(dict(config)))
    values = await read_values(link, cluster, node) or {}
    before, after = entries_in(values), entries_in(config)
    if before is not None and after is not None:
        push_plan.entries.append((before, after))
        if any(board.id == node and not board.firmware for board in cluster.boards):
            push_plan.entries.append((ALL_KEYS | before, ALL_KEYS | after))
    old = flatten(dict(values))
    if not old:
        # The node has not reported its values. Treat them as equal to the new values, so that no
        # individual change is listed.
        old = new
    enables_wifi = any(new.get(name) and not old.get(name) for name in ("gateway.wifi", "app_wifi"))
    if enables_wifi:
        push_plan.with_less_heap.append(node)

    # Some changes can be pushed, and others need USB. Each group has a digest. If a digest differs
    # but we cannot tell which setting changed, show the generic text in `unknown`.
    changes = dict(describe_differences(old, new))
    usb_changes = [changes.pop(name) for name in USB_ONLY if name in changes]
    if needs_push:
        unknown = "the rules of the time zone, or settings that the node could not report"
        for text in changes.values() or [unknown]:
            push_plan.changes.setdefault(text, []).append(node)
    if needs_usb:
        unknown = "one of " + ", ".join(USB_ONLY)
        for text in usb_changes or [unknown]:
            push_plan.usb_changes.setdefault(text, []).append(node)


def warnings(cluster: ClusterConfig, push_plan: Plan) -> Iterator[str]:
    """Yield warnings about the side effects of a push, such as paused writes or less heap."""
    if _is_outdated(cluster, push_plan.reports):
        yield _OUTDATED
    if text := cluster.missing_nodes_text(push_plan.unreachable):
        yield f"{text}, which will keep the old settings even after returning"

    voters = [node for node, role in push_plan.members.items() if role == VOTER]
    answering_voters = push_plan.reports.keys() & voters
    up_during_restart = len(answering_voters) - 1
    majority = len(voters) // 2 + 1
    if up_during_restart < majority:
        yield (
            "the cluster needs all its reachable voters, so writes pause and locks are lost in each"
            " restart"
        )

    eligible = _eligible_voters(cluster, push_plan.members)
    # It takes three voters to survive a failure. Warn only if this push reduces their number.
    if len(eligible) < 3 and len(eligible) < len(voters):
        yield f"only {labels(cluster, eligible)} may vote, so the cluster stops if one voter fails"

    for node in push_plan.with_less_heap:
        target = Target.of(cluster, node)
        yield f"an app may then hold only {target.budgets}  ({labels(cluster, [node])})"


def _eligible_voters(cluster: ClusterConfig, nodes: Iterable[int]) -> list[int]:
    return [node for node in nodes if cluster.own_settings(node).get("vote", True)]


def _is_outdated(cluster: ClusterConfig, reports: dict[int, SettingsStatus]) -> bool:
    """Return True if a node has a later revision of the settings than the cluster file."""
    return any(report.revision > cluster.revision for report in reports.values())


async def read_values(link: Link, cluster: ClusterConfig, node: int) -> NodeSettings | None:
    """Return a node's `comparable` settings, or None if it cannot report them."""
    sealed = await link.query(node, queries.SETTINGS_VALUES, ANSWER_S)
    try:
        return unseal(cluster.secret, sealed or b"")
    except ValueError:
        return None


async def push(
    link: Link, cluster: ClusterConfig, push_plan: Plan, on_progress: Callable[[str], object]
) -> Outcome:
    """Send the file's settings to all nodes. Wait until the push succeeds or is rolled back.

    Raises:
        UserError: The push could not be started, or the cluster has become unreachable.
    """
    revisions = [report.revision for report in push_plan.reports.values()]
    cluster.revision = max([cluster.revision, *revisions]) + 1
    bundle = bundle_of({node: cluster.node_config(node) for node in sorted(cluster.node_ids)})
    if len(bundle) > packing.SIZE_MAX:
        raise UserError(f"the settings have over {packing.SIZE_MAX // 1024} KB: remove entities")

    # Save the new revision in the cluster file before sending. A board that is flashed later gets
    # this revision, and so does not mistake this push for something newer than its own settings.
    assert cluster.path is not None
    with editing(cluster.path) as latest:
        latest.revision = max(latest.revision, cluster.revision)

    packed = packing.PackedApp("settings", bundle, number_of(hashlib.sha256(bundle).digest()))
    on_progress(f"sending the settings to {len(push_plan.members)} nodes")
    await _activate(link, packed, push_plan)
    try:
        return await _follow_rollout(link, cluster, push_plan, packed.number, on_progress)
    except LinkError as error:
        advice = f"The nodes continue on their own: see {command_line('status')}"
        raise LinkError(followed_by(error, advice))


async def _activate(link: Link, packed: packing.PackedApp, push_plan: Plan) -> None:
    """Send the bundle, and wait until the switch to it is committed.

    The leader may fail after accepting the request, so the nodes are asked whether it took effect.
    """
    for _ in range(TRIES):
        await send(link, packed, push_plan.members, "the settings")
        try:
            await admin.request(link, ADMIN_CONFIGURE, packed.number, ANSWER_S)
        except LinkError:
            continue  # Send the settings again, because a new leader may have missed the transfer.
        if await _is_committed(link, packed.number, push_plan):
            return
    raise UserError(
        f"no leader has confirmed the settings: see {command_line('status')}, and try again"
    )


async def _is_committed(link: Link, number: int, push_plan: Plan) -> bool:
    """Poll the nodes a few times, and return True once the switch to new settings is committed.

    `number` identifies these settings. It appears in a node's `desired` or `trial` only after the
    commit, so a single node's report is sufficient.
    """
    for _ in range(TRIES):
        # Ask only the nodes that answered before the push: the keys of `push_plan.reports`.
        reports = (await read_reports(link, push_plan.reports, POLL_S)).values()
        # A node negates `trial` if the settings have failed on it.
        if any(number in (report.desired, abs(report.trial)) for report in reports):
            return True
        await link.sleep(POLL_S)
    return False


async def _follow_rollout(
    link: Link,
    cluster: ClusterConfig,
    push_plan: Plan,
    number: int,
    on_progress: Callable[[str], object],
) -> Outcome:
    """Report the progress of a push until it ends or stalls, and return the result.

    `number` identifies the new settings. The nodes restart one at a time, and the leader reports
    whose turn it is. The push is over when every responding node has either adopted the desired
    settings or failed to. After a rollback, the desired settings are the old ones again.
    """
    # Wait for each voter that answered before the push, but not for learners, which may sleep.
    voters = {node for node in push_plan.reports if push_plan.members[node] == VOTER}
    voters.difference_update(cluster.non_voters)  # This push may take a node's vote.
    reports: dict[int, SettingsStatus] = {}
    # The restart of these nodes has already been reported.
    announced: set[int] = set()
    desired = number
    turn = NOBODY  # the node whose turn it is to restart, by the leader's last report
    last_progress_ms = link.now_ms()
    has_settled = False
    while not has_settled and link.now_ms() - last_progress_ms < 1000 * STALLED_S:
        answers = await read_reports(link, push_plan.members, POLL_S)
        reports |= answers
        if leader_report := await _leaders_report(link):
            if leader_report.desired != desired:
                on_progress("the cluster abandons these settings")
            if leader_report.turn not in (NOBODY, turn):
                # It is now another node's turn to restart. Let that restart be announced even if
                # the node has restarted before, as happens in a rollback.
                announced.discard(leader_report.turn)
                last_progress_ms = link.now_ms()

            # A node's whole turn can pass between two polls. So also announce the nodes that
            # already run the new settings.
            restarted = [node for node, answer in answers.items() if answer.running == number]
            for node in (*restarted, leader_report.turn):
                if node != NOBODY and node not in announced:
                    announced.add(node)
                    on_progress(f"{labels(cluster, [node])} restarts")

            desired = leader_report.desired
            turn = leader_report.turn
            has_settled = turn == NOBODY and _have_settled(answers, voters, desired)
        await link.sleep(POLL_S / 4)

    # A node negates `trial` if the settings have failed on it.
    failed = [node for node, report in reports.items() if report.trial == -number]
    late = _pending_nodes(push_plan.members.keys() - failed, reports, desired)
    if not (has_settled or failed) and desired == number:
        raise LinkError("the push has stalled, so its result is unknown")
    return Outcome(is_kept=desired == number, failed=failed, late=late)


def _have_settled(answers: dict[int, SettingsStatus], voters: set[int], desired: int) -> bool:
    """Return True if the rollout is over. `desired` identifies the settings being rolled out.

    All `voters` must have answered. Each node that has answered must either run these settings or
    have failed with them.
    """
    are_voters_back = voters <= answers.keys()
    not_failed = [node for node, answer in answers.items() if not _has_failed(answer, desired)]
    return are_voters_back and not _pending_nodes(not_failed, answers, desired)


async def _leaders_report(link: Link) -> SettingsStatus | None:
    node = link.node_for_reads()  # The restarts may move the leadership out of this host's range.
    if not node:
        return None
    return await link.query(node, queries.SETTINGS_STATUS, POLL_S, LINEARIZABLE)


def _has_failed(report: SettingsStatus, number: int) -> bool:
    """Return whether a push has failed its trial on a node. `number` identifies the push."""
    # A node negates `trial` after a failure. Number 0, the flashed settings, has no trial.
    return number > 0 and report.trial == -number


def _pending_nodes(
    nodes: Iterable[int], reports: dict[int, SettingsStatus], desired: int
) -> list[int]:
    """Return the `nodes` that have not finished switching to the `desired` settings.

    Such a node has not answered, or runs other settings, or is still testing the new ones.
    """
    # `trial` is positive while the node is still testing its settings.
    done = [
        node for node, report in reports.items() if report.running == desired and report.trial <= 0
    ]
    return [node for node in nodes if node not in done]


async def await_gateway(link: Link, cluster: ClusterConfig) -> GatewayOutcome:
    """Wait at most GATEWAY_S for an active gateway."""
    end_ms = link.now_ms() + 1000 * GATEWAY_S
    last = None
    while link.now_ms() < end_ms:
        reply = None
        if leader := link.leader():
            reply = await link.query(leader, home_assistant.GATEWAY_STATUS, POLL_S)
        if state := home_assistant.describe(cluster, reply):
            # `message` describes a problem, and `since_s` is how long the gateway has been active.
            # One problem-free report is not enough, because it may date from before the restart.
            # Wait for two in a row, and check that `since_s` has grown.
            if last and not last["message"] and not state["message"]:
                if (state["since_s"] or 0) > (last["since_s"] or 0):
                    return GatewayOutcome(state, is_confirmed=True)
            last = state
        await link.sleep(POLL_S)
    return GatewayOutcome(last, is_confirmed=False)
