"""Why a node rejects a RequestVote or an AppendEntries, which no frame tells.

The reason is read from the node's state, just before its handler runs.
"""

from raftnow.host_ui.model.state.report import ENTRIES, NEWER_LOG, PRE_VOTES, VOTES, Verdict
from raftnow.raft.core import Raft
from raftnow.raft.election import may_campaign
from raftnow.raft.wire.message import (
    APPEND,
    GRANTED,
    LEADER,
    NOBODY,
    PRE_VOTE,
    VOTE_REQUEST,
    Message,
    id_of,
)
from raftnow.tools.sim.node import SimulatedNode
from raftnow.tools.sim.scenario.textbook import withholds_vote

_HIGHER_TERM = "my term is higher"


def verdict_on(node: SimulatedNode, message: Message) -> Verdict | None:
    """Return what `node` is about to make of `message`, or None if that is no request for it."""
    if message.type not in (APPEND, VOTE_REQUEST) or node.running.persistence.lost:
        return None
    raft = node.raft
    raft.set_time(node.running.transport.polled_ms)  # as the transport does next
    if message.type == APPEND:
        request, why = ENTRIES, _why_no_append(raft, message)
    else:
        request = PRE_VOTES if message.flags & PRE_VOTE else VOTES
        why = _why_no_vote(raft, message)
    return Verdict(node.world.now_us // 1000, node.id, message.src, message.term, request, why)


def _why_no_vote(raft: Raft, message: Message) -> str:
    """Return the first reason that raft.election finds, or "" if it grants the vote."""
    if withholds_vote(raft, message):
        if raft.now_ms < raft.election.no_vote_until_ms:
            return "I have just restarted"
        return "I am the leader" if raft.role == LEADER else "I still hear a leader"
    if not may_campaign(raft) and raft.id not in message.data:
        return "I am not a voter"
    if message.term < raft.term:
        return _HIGHER_TERM

    # A vote rules out a pre-vote only while it waits to be sent.
    _, _, waiting_flags = raft.ack_state.vote or (0, 0, 0)
    is_bound_by_vote = waiting_flags == GRANTED or not message.flags & PRE_VOTE
    if is_bound_by_vote and message.term == raft.term and raft.vote not in (NOBODY, message.sender):
        candidate = "myself" if raft.vote == raft.identity else f"node {id_of(raft.vote)}"
        return f"I voted for {candidate}"
    return "" if raft.log.is_up_to_date(message.last_index, message.last_term) else NEWER_LOG


def _why_no_append(raft: Raft, message: Message) -> str:
    """Return which of the first two steps of AppendEntries (Figure 2) fails, or ""."""
    if message.term < raft.term:
        return _HIGHER_TERM
    index = message.prev_index
    term = raft.log.term_at(index)
    if index < raft.log.base_index or term == message.prev_term:
        return ""
    if term is None:
        return f"I have no entry {index}"
    return f"my entry {index} has term {term}, not {message.prev_term}"
