"""Why a node rejects a RequestVote or an AppendEntries. No frame contains the reason.

The reason is read from the node's state, just before its handler runs.
"""

from functools import partial

from raftnow.client.observer.state.report import Reason, Request, RequestDecision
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


def decision_on(node: SimulatedNode, message: Message) -> RequestDecision | None:
    """Return how `node` will decide on `message`, or None if it is not a request to `node`."""
    if message.type not in (APPEND, VOTE_REQUEST) or node.running.persistence.lost:
        return None
    raft = node.raft
    raft.set_time(node.running.transport.polled_ms)  # as the transport does next
    decision = partial(
        RequestDecision, node.world.now_us // 1000, node.id, message.src, message.term
    )
    if message.type == VOTE_REQUEST:
        request = Request.PRE_VOTE if message.flags & PRE_VOTE else Request.VOTE
        reason = _why_no_vote(raft, message)
        vote = id_of(raft.vote) if reason == Reason.VOTED_FOR_ANOTHER else 0
        return decision(request, reason, vote)

    reason = _why_no_append(raft, message)
    if reason in (None, Reason.HIGHER_TERM):
        return decision(Request.APPEND, reason)
    index = message.prev_index
    if reason == Reason.MISSING_ENTRY:
        return decision(Request.APPEND, reason, prev_index=index)
    terms = {"prev_term": message.prev_term, "own_term": raft.log.term_at(index) or 0}
    return decision(Request.APPEND, reason, prev_index=index, **terms)


def _why_no_vote(raft: Raft, message: Message) -> Reason | None:
    """Return the first reason that raft.election finds, or None if it grants the vote."""
    if withholds_vote(raft, message):
        if raft.now_ms < raft.election.no_vote_until_ms:
            return Reason.RESTARTED
        return Reason.IS_LEADER if raft.role == LEADER else Reason.HAS_LEADER
    if not may_campaign(raft) and raft.id not in message.data:
        return Reason.NOT_A_VOTER
    if message.term < raft.term:
        return Reason.HIGHER_TERM

    # A vote rules out a pre-vote only while it waits to be sent.
    _, _, waiting_flags = raft.ack_state.vote or (0, 0, 0)
    is_bound_by_vote = waiting_flags == GRANTED or not message.flags & PRE_VOTE
    if is_bound_by_vote and message.term == raft.term and raft.vote not in (NOBODY, message.sender):
        return Reason.VOTED_FOR_ITSELF if raft.vote == raft.identity else Reason.VOTED_FOR_ANOTHER
    is_up_to_date = raft.log.is_up_to_date(message.last_index, message.last_term)
    return None if is_up_to_date else Reason.NEWER_LOG


def _why_no_append(raft: Raft, message: Message) -> Reason | None:
    """Return which of the first two steps of AppendEntries (Figure 2) fails, if any."""
    if message.term < raft.term:
        return Reason.HIGHER_TERM
    index = message.prev_index
    term = raft.log.term_at(index)
    if index < raft.log.base_index or term == message.prev_term:
        return None
    return Reason.MISSING_ENTRY if term is None else Reason.CONFLICTING_ENTRY
