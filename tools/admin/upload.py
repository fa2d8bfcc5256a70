"""Uploads an app, or settings, to the nodes: runs a `Push` to its end."""

from collections.abc import Mapping

from raftnow.client.connection.link import Link
from raftnow.client.errors import UserError
from raftnow.client.operations.push import Push
from raftnow.client.protocol import queries
from raftnow.client.status.app_status import AppStatus
from raftnow.raft.wire.message import LEARNER, STALE
from raftnow.tools.app.packing import PackedApp

PUSH_S = 120
_ANSWER_S = 10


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
    transfer = Push(link.client, app.number, app.bundle, list(members), what, learners)
    if not await link.until(lambda: transfer.step(link.now_ms()), PUSH_S):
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
    readings = [
        link.client.read(node, link.now_ms(), STALE, queries.APP_STATUS) for node in members
    ]
    await link.until(lambda: all(reading.finished for reading in readings), timeout_s)
    for reading in readings:
        link.client.cancel(reading, link.now_ms())
    return {reading.node: reading.values for reading in readings}
