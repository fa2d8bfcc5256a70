"""How events and cards word what a simulator reports. No recording stores these words."""

from dataclasses import asdict

from raftnow.client.observer.state.report import Reason, Request, RequestDecision, WriteState

WRITE_TEXTS = {
    WriteState.WAITING: "write is waiting",
    WriteState.NOT_SAVED: "not saved",
    WriteState.UNKNOWN: "result unknown",
}
REQUEST_TEXTS = {
    Request.VOTE: "the vote request",
    Request.PRE_VOTE: "the pre-vote request",
    Request.APPEND: "the append",
}
_REASON_TEXTS = {
    Reason.HIGHER_TERM: "my term is higher",
    Reason.RESTARTED: "I have just restarted",
    Reason.IS_LEADER: "I am the leader",
    Reason.HAS_LEADER: "I still hear a leader",
    Reason.NOT_A_VOTER: "I am not a voter",
    Reason.VOTED_FOR_ITSELF: "I voted for myself",
    Reason.VOTED_FOR_ANOTHER: "I voted for node {vote}",
    Reason.NEWER_LOG: "my log is more up to date",
    Reason.MISSING_ENTRY: "I have no entry {prev_index}",
    Reason.CONFLICTING_ENTRY: "my entry {prev_index} has term {own_term}, not {prev_term}",
}


def reason_text(decision: RequestDecision) -> str:
    """Return why the node rejects the request, in its own words, or "" if it accepts it."""
    return _REASON_TEXTS[decision.reason].format(**asdict(decision)) if decision.reason else ""
