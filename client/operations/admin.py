"""Admin requests that block until they have taken effect. The codes are in firmware.node.admin."""

import time

from raftnow.client.connection.link import Link, LinkError, NoSuchNode
from raftnow.client.operations.members import (
    MEMBERS_S,
    all_members,
    current_members,
    explain_silence,
    heard_by_leader,
    is_diverged,
)
from raftnow.client.protocol import queries
from raftnow.client.protocol.requests import DONE, STATE_REJECTED
from raftnow.client.text.advice import command_line
from raftnow.firmware.node.admin import (
    ADMIN_CONFIGURE,
    ADMIN_MOVE,
    ADMIN_REPAIR,
    ADMIN_RESTART,
    ADMIN_RUN,
    ADMIN_TRANSFER,
)
from raftnow.raft.wire.message import STALE, VOTER

RETRY_S = 0.2  # the pause between two attempts


async def transfer(link: Link, target: int, timeout_s: float) -> None:
    """Transfer leadership to node `target`, and wait until it is the leader.

    Raises:
        LinkError: If the transfer is rejected or takes longer than `timeout_s`.
        ValueError: If the node id is invalid.
    """

    def is_leading() -> bool:
        return target in (link.leader(), link.distant_leader())

    leader = await link.wait_leader(timeout_s)
    if leader == target:
        return

    await _check_member(link, target)
    command = link.client.admin_request(leader, ADMIN_TRANSFER, target, link.now_ms())
    await link.until(lambda: command.state == STATE_REJECTED or is_leading(), timeout_s)

    if not is_leading():
        if command.state == STATE_REJECTED:
            raise LinkError(command.text)
        label = link.client.label(target)
        raise LinkError(f"{label} did not become the leader within {timeout_s:g} s")


async def request(link: Link, operation: int, target: int, timeout_s: float) -> None:
    """Send an admin request to the leader, and wait until it is accepted.

    Args:
        link: The link to the cluster.
        operation: An operation of firmware.node.admin.
        target: The node id, channel or app number that the operation applies to.
        timeout_s: How long to wait for a leader, and for each answer. A request that is rejected
            for a transient reason is repeated until this time has passed.

    Raises:
        LinkError: If the leader rejects the request or does not respond in time.
        ValueError: If the node id is invalid.
    """
    target_is_node = operation not in (ADMIN_MOVE, ADMIN_RUN, ADMIN_CONFIGURE)
    if target_is_node:
        await _check_member(link, target)

    end_s = link.monotonic_s() + timeout_s
    while True:
        leader = await link.wait_leader(timeout_s)
        command = link.client.admin_request(leader, operation, target, link.now_ms())
        await link.wait_result(command, timeout_s)
        if not command.is_transient or link.monotonic_s() >= end_s:
            break
        await _pause_before_retry(link)

    if command.state != DONE:
        raise LinkError(command.text)


async def set_time(link: Link, timeout_s: float, unix_s: float | None = None) -> int:
    """Give the cluster the time `unix_s`, or this host's. Return the node that passes it on.

    Raises:
        LinkError: If no node answers within `timeout_s`.
        ValueError: If this host's clock is out of range.
    """
    await link.wait_node(timeout_s)
    command = await link.wait_result(
        link.client.set_time(unix_s or time.time(), link.now_ms()), timeout_s
    )
    if command.state != DONE or command.node is None:
        raise LinkError(command.text)
    return command.node


async def restart(link: Link, node: int, timeout_s: float) -> None:
    """Restart `node` once, and wait until it is back. This needs no leader.

    Raises:
        LinkError: If the node does not answer, or is not back within `timeout_s`.
    """
    nodes = link.client.nodes
    label = link.client.label(node)
    await link.wait_node(timeout_s)
    # This read is only to learn the node's `boot`. The list of members is ignored.
    reading = await link.read(node, timeout_s, STALE, queries.MEMBERS)
    if reading.boot is None:
        raise LinkError(await explain_silence(link, node, "is it on? It was not restarted"))

    # A node's `boot` changes each time that the node starts.
    old_boot = reading.boot
    # The request includes the current epoch, so a duplicate cannot restart the node a second time.
    request = link.client.admin_request(node, ADMIN_RESTART, old_boot.epoch, link.now_ms())
    # The reply may be lost, so a change of the node's `boot` also counts as success.
    await link.until(
        lambda: nodes[node].boot != old_boot or request.state == STATE_REJECTED, timeout_s
    )
    link.client.cancel(request, link.now_ms())

    if nodes[node].boot == old_boot:
        if request.state != DONE:
            raise LinkError(request.text)
        raise LinkError(
            f"{label} has not come back within {timeout_s:g} s: see {command_line('status')}"
        )


async def repair(link: Link, node: int, timeout_s: float) -> None:
    """Let `node` replace its data with the leader's, and wait until the copy is complete.

    The only voter of a cluster has no node to copy from, so it keeps its data and trusts it again.

    Raises:
        LinkError: If `node` is not a member, or is not repaired within `timeout_s`. The repair
            is also rejected if `node` would copy from a diverged leader, if only other nodes
            have diverged, or if it seems sound and the other voters cannot do without it.
    """
    await _check_member(link, node)
    leader = await link.wait_leader(timeout_s)
    if leader != node:
        await _require_intact_leader(link, leader)

    # Stop if another node has diverged and `node` has not: the user probably gave the wrong id.
    # If no node reports divergence, go ahead, because a store can be wrong without anyone noticing.
    seems_sound = not await is_diverged(link, node)
    if seems_sound:
        for other in sorted((await current_members(link)).keys() - {node}):
            if await is_diverged(link, other):
                raise LinkError(
                    f"{link.client.label(node)} reports no diverged store, but"
                    f" {link.client.label(other)} does, so nothing was changed: repair that one"
                )

    if (await link.read(node, MEMBERS_S, STALE, queries.MEMBERS)).boot is None:
        raise LinkError(await explain_silence(link, node, "check its power"))
    if seems_sound:
        await _require_majority_without(link, node)
    request = link.client.admin_request(node, ADMIN_REPAIR, node, link.now_ms())
    if (await link.wait_result(request, timeout_s)).state != DONE:
        raise LinkError(request.text)

    end_s = link.monotonic_s() + timeout_s
    # A diverged node rejects linearizable reads, so a successful read shows that it is repaired.
    while (await link.read(node, MEMBERS_S)).state != DONE:
        if link.monotonic_s() >= end_s:
            raise LinkError(
                f"{link.client.label(node)} is not repaired yet. It continues once the other"
                " voters have a majority without it, and their leader has not diverged: see"
                f" {command_line('status')}"
            )
        await _pause_before_retry(link)


async def _require_intact_leader(link: Link, leader: int) -> None:
    has_diverged = await is_diverged(link, leader)
    if has_diverged is None:
        raise LinkError("the leader did not report whether its store is intact: try again")
    if has_diverged:
        raise LinkError(f"the leader's store has diverged: see {command_line('status')} first")


async def _require_majority_without(link: Link, node: int) -> None:
    """Raise LinkError if `node` is a voter, and the other voters have no majority without it."""
    voters = {member for member, role in (await current_members(link)).items() if role == VOTER}
    others = voters - {node}
    if node not in voters or not others:
        return
    running = others & {link.leader(), *await heard_by_leader(link, others)}
    if len(running) <= len(others) // 2:
        raise LinkError(
            f"the other voters have no majority without {link.client.label(node)}, so nothing was"
            f" changed: see {command_line('status')}"
        )


async def _pause_before_retry(link: Link) -> None:
    """Wait for `RETRY_S` seconds, while the link keeps receiving frames."""
    await link.sleep(RETRY_S)


async def _check_member(link: Link, node: int) -> None:
    """Raise LinkError if `node` is not a member. The leader's own error would be less clear."""
    members = await all_members(link)
    if node not in members:
        listed = ", ".join(map(str, members))
        raise NoSuchNode(f"there is no node {node} here, only {listed}")
