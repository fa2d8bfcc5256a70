"""Removal of a dead node from the cluster and from the cluster file."""

from collections.abc import Callable
from os import PathLike

from raftnow.client.config.cluster_config import ClusterConfig, editing
from raftnow.client.connection.link import Link, LinkError
from raftnow.client.connection.tasks import complete
from raftnow.client.errors import UserError
from raftnow.client.operations import admin
from raftnow.client.operations.members import all_members, current_members
from raftnow.client.text.advice import command_line
from raftnow.client.text.node_names import node_names, parse_node
from raftnow.client.text.printing import node_label
from raftnow.firmware.node.admin import ADMIN_REMOVE
from raftnow.raft.wire.message import VOTER
from raftnow.tools.admin import status

_REMOVE_S = 10


def remove_node(path: str | PathLike[str], node: str, confirm: Callable[[str], None]) -> str:
    """Remove a node from the running cluster and the cluster file. It need not be in both.

    Args:
        path: The cluster file.
        node: The node's id or name, as the user has typed it.
        confirm: Asks a question, and raises unless the user agrees.

    Returns:
        A sentence that tells the user the result.

    Raises:
        UserError: The node is unknown or running, a board that the file does not list wants its
            id, or there is no leader.
    """
    cluster = ClusterConfig.load(path)
    report = status.collect(cluster)
    node_id = _resolve_node_id(node, cluster, report)
    label = node_label(node_id, cluster.names.get(node_id))
    if report["state"] == status.UNKNOWN:
        problem = report["problems"][0]
        raise UserError(f"nothing was changed, because {problem['message']}: {problem['hint']}")
    if report["leader"] is None:
        raise UserError(f"there is no leader, so nothing was changed: see {command_line('status')}")

    waiting = [board for board in report["waiting"] if board["id"] == node_id]
    for board in waiting:
        if board["is_intruder"]:
            raise UserError(
                f"another board would take the id of {label}, so nothing was changed:"
                f" {board['hint']}"
            )

    # A new board may be waiting for this id. Its frames carry the id, so the node does not look
    # unreachable even if the old board is off. The new board also needs the node's section in the
    # cluster file, so that section stays.
    has_successor = bool(waiting)
    if has_successor:
        question = f"A new board waits for the id {node_id}. Remove the old one from the cluster?"
    else:
        _check_silent(node_id, label, report)
        question = f"Remove {label} from the cluster, and delete its section from {path}?"
    if node_id in cluster.non_voters:
        question = f"Warning: {label} may only be asleep. {question}"
    elif node_id in report.get("maybe_distant", ()):
        question = f"Warning: {label} may only be out of this host's range. {question}"
    confirm(question)

    with Link.to(cluster) as link:
        complete(remove_member(link, node_id, may_rejoin=has_successor))
    if has_successor:
        return f"the old board is removed, and the new one can join as {label}"

    with editing(path) as latest:
        latest.boards = [board for board in latest.boards if board.id != node_id]
    return f"{label} is removed. If its board was stolen, run {command_line('cluster rebuild')}"


async def remove_member(link: Link, node_id: int, may_rejoin: bool = False) -> None:
    """Remove a node from the configuration if it is a member, and wait until it no longer votes.

    `may_rejoin` says that a running board has this id, and can be a learner again at once.

    Raises:
        LinkError: There is no leader, or the other voters cannot do without the node.
    """
    if node_id in await current_members(link):
        await admin.request(link, ADMIN_REMOVE, node_id, _REMOVE_S)
    end_s = link.monotonic_s() + _REMOVE_S
    while (await all_members(link)).get(node_id) == VOTER:
        if link.monotonic_s() >= end_s:
            raise LinkError(f"node {node_id} is still a voter")
        await link.sleep(link.tick_s)
    # A leader may fail after it has accepted the request.
    if not may_rejoin and node_id in await current_members(link):
        raise LinkError(f"node {node_id} is still a member: try again")


def _resolve_node_id(node: str, cluster: ClusterConfig, report: status.Report) -> int:
    """Return the id of `node`, which must be in the file or in the status `report`."""
    names = {each.id: each.name or "" for each in report["nodes"]}
    names |= cluster.names
    try:
        node_id = parse_node(node, names)
    except ValueError as error:
        raise UserError(str(error)) from None
    known = cluster.node_ids | names.keys()
    if node_id not in known:
        # Pass `count=0` to get a list of names instead of the words "all nodes".
        known_names = node_names(known, count=0, names=names)
        raise UserError(f"there is no node {node_id} here, only {known_names}")
    return node_id


def _check_silent(node_id: int, label: str, report: status.Report) -> None:
    """Raise UserError if the status `report` shows that the node is running."""
    for node in report["nodes"]:
        if node.id == node_id and not node.unreachable:
            advice = "switch it off first"
            has_spare_voter = report["voters_following"] - 1 > report["voters"] // 2
            is_needed_for_quorum = node.member == "voter" and not has_spare_voter
            if is_needed_for_quorum:
                advice = f"run {command_line('flash --no-vote')} for it, and then switch it off"
            raise UserError(
                f"{label} is running and would rejoin, so nothing was changed."
                f" If it is the right node, {advice}"
            )
