"""Uploads an app, or settings, to the nodes, and activates an app."""

from collections.abc import Callable, Collection, Mapping
from pathlib import Path

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.connection.link import Link, LinkError
from raftnow.client.errors import UserError
from raftnow.client.operations import admin
from raftnow.client.operations.members import current_members
from raftnow.client.operations.push import Push
from raftnow.client.protocol import queries
from raftnow.client.status.app_status import AppStatus
from raftnow.client.text.advice import command_line
from raftnow.firmware.apps.restart_policy import app_label, version_text
from raftnow.firmware.node.admin import ADMIN_RUN
from raftnow.raft.wire.message import LEARNER
from raftnow.tools.app.budget import Footprint, Target
from raftnow.tools.app.node_names import unknown_names_text
from raftnow.tools.app.packing import PackedApp, load

PUSH_S = 120
DEPLOY_TRIES = 3
_ANSWER_S = 10
_BRIEF_S = 1  # A push waits this long for what it needs only for its warnings.

type Say = Callable[[str], object]


async def push(
    link: Link, file: Path, say: Say, skipped: Collection[int] = ()
) -> tuple[dict[int, int], list[int], int]:
    """Check the app at `file`, and `deploy` it to all members but the `skipped` ones.

    Returns:
        Those members as {id: role}, the ones that have the app, and its number.

    Raises:
        UserError: The app is invalid, does not suit a node, or was not deployed.
    """
    config = link.config
    assert config is not None
    members = await current_members(link)
    members = {node: role for node, role in members.items() if node not in skipped}
    # No node would run the app during its trial, so a faulty one would never be rolled back.
    statuses = await read_app_statuses(link, [node for node in members if node == link.leader()])
    if any(status and status.is_self_test for status in statuses.values()):
        raise UserError(
            f"a self-test is running: wait for it, or run {command_line('selftest --end')}"
        )

    is_demo = link.transport.is_simulated
    app = load(file, is_source=is_demo)
    footprint = Footprint(file)
    for node in members:
        if problem := footprint.problem_on(Target.of(config, node)):
            raise UserError(problem)
    if is_demo:
        report = footprint.forecast(
            bool(config.gateway), config.has_long_timeouts, config.bytes_max
        )
    else:
        statuses = await read_app_statuses(link, [*members], _BRIEF_S)
        report = footprint.describe_nodes(config, statuses)
    for line in report:
        say(str(line))
    mention_unknown_names(footprint, config, say, is_demo)

    label = app_label(app.name, app.number)
    say(f"sending {label} to {len(members)} nodes, {len(app.bundle) / 1024:.1f} KB")
    return members, await deploy(link, app, members, say), app.number


def mention_unknown_names(
    app: Footprint, config: ClusterConfig, say: Say, is_demo: bool = False
) -> None:
    """Say which names `app` tests for, although no node in the cluster file has them."""
    nodes = dict.fromkeys(config.node_ids, "") | config.names
    how = "the demo's --nodes" if is_demo else command_line("flash --name NAME --port PORT")
    if text := unknown_names_text(app.tested_names, nodes, how):
        say(text)


async def deploy(link: Link, app: PackedApp, members: dict[int, int], say: Say) -> list[int]:
    """Send `app` and activate it. Return the members that have it.

    The activation fails if the old app is blocking the leader, so it is retried. Each retry sends
    the app again, because the cluster may now have another leader, which missed the app.
    """
    tries_left = DEPLOY_TRIES
    while True:
        transfer = await send(link, app, members)
        if (good_app := transfer.last_good_app(link.leader())) is not None:
            await _roll_back_first(link, good_app, say)
        try:
            await admin.request(link, ADMIN_RUN, app.number, _ANSWER_S)
            return transfer.holds
        except LinkError:
            tries_left -= 1
            if not tries_left:
                raise
            say("the leader has not switched to the new app: sending it again")


async def _roll_back_first(link: Link, number: int, say: Say) -> None:
    """Activate app `number`, so that it stays the rollback target. A failure is only reported."""
    version = version_text(number)
    say(
        f"the current app fails: rolling back to {version} first, so that it stays the rollback"
        " target"
    )
    try:
        await admin.request(link, ADMIN_RUN, number, _ANSWER_S)
    except LinkError as error:
        say(f"a rollback may no longer reach {version}: {error}")


async def send(
    link: Link, app: PackedApp, members: Mapping[int, int], what: str = "the app"
) -> Push:
    """Send `app` to `members`, {id: role}, without activating it.

    `what` names the thing being sent, for use in error messages.

    Returns:
        The finished transfer, whose `holds` are the nodes that now have the app.

    Raises:
        UserError: The push timed out, or did not reach a majority.
    """
    learners = [node for node, role in members.items() if role == LEARNER]
    transfer = Push(link, app.number, app.bundle, list(members), what, learners)
    if not await transfer.run(PUSH_S):
        raise UserError(
            f"the nodes did not receive {what} within {PUSH_S} s; nothing has changed: try again"
        )
    if transfer.problem:
        raise UserError("nothing has changed: " + transfer.problem)
    return transfer


async def read_app_statuses(
    link: Link, members: list[int], timeout_s: float = _ANSWER_S
) -> dict[int, AppStatus | None]:
    """Return {id: the node's AppStatus, or None if it does not respond}."""
    return await link.query_all(members, queries.APP_STATUS, timeout_s)
