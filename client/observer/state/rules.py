"""The rules that a lesson or a game can add to Figure 2 of the Raft paper."""

from collections.abc import Container
from typing import NamedTuple

PRE_VOTE_RULE = "pre_vote"
CHECK_QUORUM = "check_quorum"
NO_OP = "no_op"
COMMIT_OLD = "commit_old"
VOTE_BLINDLY = "vote_blindly"
ON_BOARDS = frozenset({PRE_VOTE_RULE, CHECK_QUORUM, NO_OP})


class Rule(NamedTuple):
    """A rule that can be switched. `source` is its section of the paper or of the thesis."""

    title: str
    purpose: str
    source: str
    is_unsafe: bool = False


RULES = {
    PRE_VOTE_RULE: Rule(
        "PreVote",
        "a node asks before it begins a term, so it cannot depose a working leader",
        "thesis §9.6",
    ),
    CHECK_QUORUM: Rule(
        "CheckQuorum",
        "a leader that no majority answers steps down, so clients look elsewhere",
        "thesis §6.2",
    ),
    NO_OP: Rule(
        "No-op",
        "a new leader appends an empty entry, which commits all older ones",
        "§8",
    ),
    COMMIT_OLD: Rule(
        "Commit old entries by counting",
        "shows why a majority is not enough",
        "§5.4.2",
        is_unsafe=True,
    ),
    VOTE_BLINDLY: Rule(
        "Vote without comparing logs",
        "shows why elections are restricted",
        "§5.4.1",
        is_unsafe=True,
    ),
}


def rules_text(names: Container[str] | None) -> str:
    """Say that the rules `names` are on. None stands for the unchanged firmware."""
    if names is None:
        return "Rules: as on real boards"
    titles = [rule.title for name, rule in RULES.items() if name in names and not rule.is_unsafe]
    unsafe = unsafe_rules(names)
    if len(unsafe) > 1:  # Their titles would not fit into one line.
        titles.append(f"{len(unsafe)} unsafe rules")
    elif unsafe:
        titles.append(f"{unsafe[0].title} (unsafe)")
    return " + ".join(["Rules: as in the paper", *titles])


def unsafe_rules(names: Container[str] | None) -> list[Rule]:
    return [rule for name, rule in RULES.items() if rule.is_unsafe and name in (names or ())]
