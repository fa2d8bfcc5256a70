"""Why a request fails: a node rejects it, or the vote is split."""

from dataclasses import replace

from raftnow.client.observer.state.events import ELECTION, REJECTION
from raftnow.client.observer.state.model import Model
from raftnow.client.observer.state.node_state import NodeState
from raftnow.client.observer.state.report import Reason, Request, RequestDecision
from raftnow.client.observer.state.report_texts import REQUEST_TEXTS, reason_text

_REPEAT_MS = 400  # A sender repeats its request within this time.


def apply_decision(model: Model, decision: RequestDecision) -> None:
    """Record a simulator's `decision`. Add an event for a new rejection, or a new pre-vote."""
    now_ms = decision.at_ms
    node = model.nodes.setdefault(decision.node, NodeState(decision.node, now_ms))
    previous = node.decisions.pop(decision.sender, None)
    node.decisions[decision.sender] = decision
    previous_ms = previous.at_ms if previous else 0
    if previous == replace(decision, at_ms=previous_ms) and now_ms - previous_ms < _REPEAT_MS:
        return

    sender = model.label(decision.sender)
    if decision.reason:
        request = REQUEST_TEXTS[decision.request]
        text = f"{node.label} rejects {request} of {sender}: “{reason_text(decision)}”"
        model.add_event(now_ms, REJECTION, node.node_id, text)
        note_split_vote(model, now_ms)
    elif decision.request == Request.PRE_VOTE:
        # Its reply may never be sent: that of the next request can take its time slot.
        model.add_event(now_ms, ELECTION, node.node_id, f"{node.label} would vote for {sender}")


def is_vote_split(model: Model) -> bool:
    """Return True if a majority is up, but none of the newest term's candidates can win (§5.2)."""
    if model.term in model.leaders:
        return False
    voters = [node for node in model.nodes.values() if node.votes]
    candidates = [node for node in voters if (node.term, node.vote) == (model.term, node.node_id)]
    if len(candidates) < 2 or sum(not node.unreachable for node in voters) < model.majority():
        return False
    return all(
        sum(_may_vote_for(voter, candidate) for voter in voters) < model.majority()
        for candidate in candidates
    )


def _may_vote_for(voter: NodeState, candidate: NodeState) -> bool:
    """Return True if `voter` has voted for `candidate` in its term, or may still do so."""
    if voter.term == candidate.term and voter.vote:
        return voter.vote == candidate.node_id
    decision = voter.decisions.get(candidate.node_id)
    # This reason holds for the rest of the election.
    is_ruled_out = decision and (decision.term, decision.reason) == (
        candidate.term,
        Reason.NEWER_LOG,
    )
    return not (voter.unreachable or is_ruled_out)


def note_split_vote(model: Model, now_ms: int) -> None:
    """Add an event if the vote has just been split."""
    if model.term and model.term != model.split_term and is_vote_split(model):
        model.split_term = model.term
        text = f"Split vote: no candidate can get {model.majority()} votes in term {model.term}"
        model.add_event(now_ms, ELECTION, None, text)
