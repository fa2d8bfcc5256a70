"""Queries for the member list, for which members are reachable, and for diverged stores."""

import math
from collections.abc import Collection

from raftnow.client.connection.link import Link, LinkError
from raftnow.client.protocol import queries
from raftnow.client.status.members import Member, roles_of
from raftnow.client.status.neighbours import COMPARED_MS, NeighbourTable, heard_between
from raftnow.raft.wire.message import REMOVED, STALE

# How long `all_members` waits for a leader.
LEADER_S = 20
# A read of the member list, or of another part of a node's state, times out after this long.
MEMBERS_S = 5
# The number of attempts to read the member list. One is not enough, because the leader may fail or
# be blocked by its app at that moment.
MEMBERS_TRIES = 3
NEIGHBOURS_S = 1  # The leader answers a short read within this time.


async def all_members(link: Link) -> dict[int, int]:
    """Return {id: role} of all nodes. A role is raft.wire.message.VOTER, LEARNER or REMOVED.

    Raises:
        LinkError: If there is no leader, or it does not respond.
    """
    reason = ""
    for _ in range(MEMBERS_TRIES):
        reading = await link.read(
            await link.wait_leader(LEADER_S), MEMBERS_S, query=queries.MEMBERS
        )
        members = reading.values
        reason = reading.reason
        if members is not None:
            return roles_of(members)
    raise LinkError("the members could not be read: " + reason)


async def current_members(link: Link) -> dict[int, int]:
    """Return {id: role} of the voters and learners. Raises LinkError, like `all_members`."""
    return {member: role for member, role in (await all_members(link)).items() if role != REMOVED}


async def known_members(link: Link) -> dict[int, int]:
    """Return {id: role} from any node that answers, or {}. This needs no leader."""
    _, members = await read_members(link)
    return roles_of(members)


async def read_members(link: Link) -> tuple[int | None, tuple[Member, ...]]:
    """Return (the first node that answers, its list of members), or (None, ())."""
    leader_first = sorted(link.client.nodes, key=lambda node: (node != link.leader(), node))
    for node in leader_first:
        if members := await link.query(node, queries.MEMBERS, MEMBERS_S):
            return node, members
    return None, ()


async def is_diverged(link: Link, node: int) -> bool | None:
    """Return whether `node` has failed the corruption check, or None if it does not answer."""
    return await link.query(node, queries.CORRUPTION, MEMBERS_S)


async def heard_by_leader(link: Link, nodes: Collection[int]) -> list[int]:
    """Return those of `nodes` whose frames reach the leader now, or none without a leader."""
    return await ask_whom_leader_hears(link, nodes) or []


async def ask_whom_leader_hears(link: Link, nodes: Collection[int]) -> list[int] | None:
    """Return those of `nodes` whose frames reach the leader now, or None if no leader answers."""
    if not nodes:
        return []
    leader = link.leader()
    if not leader:
        return None
    before = await _neighbour_table(link, leader)
    await link.until(lambda: not before or link.now_ms() - before.at_ms >= COMPARED_MS, math.inf)
    after = await _neighbour_table(link, leader)
    heard = heard_between(before, after) if before and after else None
    return None if heard is None else [node for node in nodes if node in heard.nodes]


async def _neighbour_table(link: Link, leader: int) -> NeighbourTable | None:
    reading = await link.read(leader, NEIGHBOURS_S, STALE, queries.NEIGHBOURS)
    if reading.values is None or reading.boot is None:
        return None
    return NeighbourTable(leader, reading.boot.epoch, link.now_ms(), reading.values)


async def explain_silence(link: Link, node: int, advice: str) -> str:
    """Explain why `node` has not answered. `advice` applies if nothing better is known."""
    label = link.client.label(node)
    if node == link.distant_leader() or await heard_by_leader(link, [node]):
        what = f"{label} reaches the others, but is out of this host's range"
        return f"{what}: connect through a board closer to it"
    if node not in link.client.nodes:  # Otherwise it runs, and its frames arrive.
        advice = link.diagnostics.advice_by_usb(node).applied_to(advice)
    return f"{label} does not answer: {advice}"
