"""Compares the text of a lesson's step with what a UI shows at that step.

The claims are read from the text itself, so the two cannot drift apart. Every number in a statement
must belong to one of the phrases in CLAIMS. To say something new in a lesson, add its phrase.
"""

import re
from collections.abc import Callable
from typing import NamedTuple

from raftnow.raft.message import FIRST_CLIENT_ID


def _number_in(text: str, pattern: str) -> int | None:
    found = re.search(pattern, text)
    return int(found[1]) if found else None


class Entry(NamedTuple):
    """A log entry as it is shown. `tip` is its tooltip; None if the UI has no tooltips."""

    term: int
    is_committed: bool
    tip: str | None = None


class Node(NamedTuple):
    """A node as it is shown. `vote` and `timer_ms` are None if they are not shown."""

    role: str
    term: int
    vote: int | None
    log: list[Entry]
    timer_ms: int | None = None

    @classmethod
    def on_card(cls, lines: list[str], log: list[Entry]) -> "Node":
        """Read the lines of a node's card."""
        role, term = lines[0].split(", term ")
        text = " ".join(lines)
        vote = _number_in(text, r"node (\d+)")
        timer_ms = _number_in(text, r"in (\d+) ms")
        return cls(role, int(term), vote, log, timer_ms)


class Picture(NamedTuple):
    """What a UI shows. A field is None if the UI never shows it.

    Attributes:
        in_flight: (sign, sender, addressee or None) of each frame in flight.
        groups: The sides of a partition.
        stores: {key: the text of its value on each node}.
        headline: Who leads, as the top of the window says.
    """

    nodes: dict[int, Node]
    in_flight: set[tuple[str, int, int | None]] | None = None
    groups: list[list[int]] | None = None
    stores: dict[str, list[str]] | None = None
    headline: str | None = None

    def having(self, role: str) -> list[int]:
        return [node_id for node_id, node in self.nodes.items() if node.role == role]

    def at(self, index: int) -> dict[int, Entry]:
        """Return {node: its entry at `index`}."""
        return {n: node.log[index - 1] for n, node in self.nodes.items() if index <= len(node.log)}

    def holders(self, index: int, term: int) -> list[int]:
        return [node_id for node_id, entry in self.at(index).items() if entry.term == term]

    def committed(self, index: int) -> set[int]:
        """Return the terms of the entries at `index` that are shown as committed."""
        return {entry.term for entry in self.at(index).values() if entry.is_committed}

    def says(self, index: int, words: str) -> bool:
        """Return True if the tooltips of all entries at `index` contain `words`."""
        tips = [entry.tip for entry in self.at(index).values()]
        return bool(tips) and all(tip is None or words in tip for tip in tips)

    def flies(self, sign: str, senders: list[int]) -> bool:
        """Return True if frames of `sign` are in flight, and only from `senders`."""
        if self.in_flight is None:
            return True
        flying = {sender for one, sender, _ in self.in_flight if one == sign}
        return bool(flying) and flying <= set(senders)


def _each(check: Callable[..., bool]) -> Callable[..., bool]:
    """Make `check(node, ...)` a claim about each of a list of nodes."""

    def claim(shown: Picture, ids: list[int], *rest) -> bool:
        return all(one in shown.nodes and check(shown.nodes[one], *rest) for one in ids)

    return claim


def _each_index(check: Callable[..., bool]) -> Callable[..., bool]:
    """Make `check(picture, index, ...)` a claim about each of a list of log indexes."""
    return lambda shown, indexes, *rest: all(check(shown, one, *rest) for one in indexes)


def _held(shown: Picture, ids: list[int], indexes: list[int], term: int) -> set[bool]:
    """Return {True} if all the nodes hold all the entries, and {False} if none holds any."""
    return {one in shown.holders(index, term) for one in ids for index in indexes}


def _votes(shown: Picture, ids: list[int], count: int, total: int) -> bool:
    """Return whether each of the nodes `ids` has `count` of `total` votes."""
    votes = [node.vote for node in shown.nodes.values()]
    return len(votes) == total and all(votes.count(one) == count for one in ids)


def _longer(shown: Picture, one: list[int], other: list[int]) -> bool:
    return len(shown.nodes[one[0]].log) > len(shown.nodes[other[0]].log)


def _stores(shown: Picture, key: int, value: int, ids: list[int]) -> bool:
    """Return whether `key` has `value` on the nodes `ids`, and on no other node."""
    if shown.stores is None:
        return True
    return [n for n, text in enumerate(shown.stores[str(key)], 1) if text == str(value)] == ids


def _timers(shown: Picture, ids: list[int], low_ms: int, high_ms: int) -> bool:
    timers = [shown.nodes[one].timer_ms for one in ids]
    if shown.in_flight is None:
        # A UI that shows no frames shows no timers either.
        return True
    return all(ms and low_ms <= ms <= high_ms for ms in timers)


def _is_side_of_partition(shown: Picture, ids: list[int]) -> bool:
    return shown.groups is None or ids in shown.groups


def _are_logs_equal(shown: Picture) -> bool:
    logs = set()
    for node in shown.nodes.values():
        logs.add(tuple((entry.term, entry.is_committed) for entry in node.log))
    return len(logs) == 1


def _voters(shown: Picture) -> list[int]:
    """Return the followers that have voted for a current candidate."""
    candidates = shown.having("candidate")
    return [one for one in shown.having("follower") if shown.nodes[one].vote in candidates]


_IS = "(?:is|are)(?: still)?"
# {phrase: whether it is true of a picture}. NODES and ENTRIES are lists, and N is a number.
CLAIMS: dict[str, Callable[..., bool]] = {
    "NODES leads term N": _each(lambda node, term: (node.role, node.term) == ("leader", term)),
    f"NODES {_IS}(?: an?| the)? ROLE": _each(lambda node, role: node.role == role),
    f"NODES {_IS}(?: an? ROLE| ROLE)? in term N": _each(lambda node, *rest: node.term == rest[-1]),
    "NODES ha(?:s|ve) crashed": _each(lambda node: node.role == "crashed"),
    "all nodes have crashed": lambda shown: shown.having("crashed") == list(shown.nodes),
    "there is no leader": lambda shown: not shown.having("leader"),
    "NODES ha(?:s|ve) voted for node N": _each(lambda node, vote: node.vote == vote),
    r"NODES have voted for node \d+ in term N": _each(lambda node, term: node.term == term),
    "each has voted for itself": lambda shown: all(
        shown.nodes[one].vote == one for one in shown.having("candidate")
    ),
    "NODES have N of N votes each": _votes,
    "vote requests are in flight": lambda shown: shown.flies(
        "vote request", shown.having("candidate")
    ),
    "votes are in flight": lambda shown: shown.flies("vote", _voters(shown)),
    "(?:write|result) is in flight": lambda shown: shown.flies(
        "write or its result", [FIRST_CLIENT_ID, *shown.having("leader")]
    ),
    "entry is in flight": lambda shown: shown.flies("entry", shown.having("leader")),
    "acks are in flight": lambda shown: shown.flies("ack", shown.having("follower")),
    "key N is N on NODES": _stores,
    "NODES times out in N ms": lambda shown, ids, ms: _timers(shown, ids, ms, ms),
    "timeout between N and N ms": lambda shown, *span: _timers(shown, list(shown.nodes), *span),
    "a partition separates NODES from": _is_side_of_partition,
    "the partition has healed": lambda shown: not shown.groups,
    "all logs are equal": _are_logs_equal,
    "logs? of NODES ends? with term N": _each(lambda node, term: node.log[-1].term == term),
    "NODES has a longer log than NODES": _longer,
    "NODES has ENTRIES of term N": lambda *words: _held(*words) == {True},
    "NODES lacks ENTRIES of term N": lambda *words: _held(*words) == {False},
    "no node has ENTRIES of term N": _each_index(lambda shown, *entry: not shown.holders(*entry)),
    f"ENTRIES of term N {_IS}(?: only)? on NODES": _each_index(
        lambda shown, index, term, ids: shown.holders(index, term) == ids
    ),
    "NODES, which are a majority": lambda shown, ids: 2 * len(ids) > len(shown.nodes),
    f"ENTRIES {_IS}(?: a)? committed": _each_index(Picture.committed),
    "ENTRIES of term N is committed": _each_index(
        lambda shown, index, term: shown.committed(index) == {term}
    ),
    "ENTRIES of term N is not committed": _each_index(
        lambda shown, index, term: shown.holders(index, term) and term not in shown.committed(index)
    ),
    f"ENTRIES {_IS}(?: a)?(?: committed)? write": _each_index(
        lambda shown, index: shown.says(index, "set key")
    ),
    "ENTRIES lists the members": _each_index(lambda shown, index: shown.says(index, "members")),
    "ENTRIES opens the app's session": _each_index(
        lambda shown, index: shown.says(index, "session")
    ),
}
_LIST = r"(\d+(?:(?:, | and | to )\d+)*)"
_PARTS = {
    "NODES": "nodes? " + _LIST,
    "ENTRIES": "entr(?:y|ies) " + _LIST,
    "N": r"(\d+)",
    "ROLE": "(follower|pre-candidate|candidate|leader|learner|joining|crashed|removed)s?",
}
_PART = re.compile("|".join(_PARTS))


def _read(part: str, text: str | None) -> object:
    """Return the value of `text`, which has matched the placeholder `part` of a phrase."""
    if text is None or part == "ROLE":
        return text
    numbers = [int(one) for one in re.findall(r"\d+", text)]
    if " to " in text:
        return list(range(numbers[0], numbers[1] + 1))
    return numbers[0] if part == "N" else numbers


def disagreements(text: str, shown: Picture) -> list[str]:
    """Return what is wrong with `text` as a description of `shown`. Questions claim nothing."""
    statements = re.sub(r"[^.?]*\?", "", text)
    # Each character that a claim covers is replaced by "_" in this list.
    unchecked = list(statements)
    wrong = []

    for phrase, is_true in CLAIMS.items():
        pattern = _PART.sub(lambda part: _PARTS[part[0]], phrase)
        for found in re.finditer(pattern, statements, re.IGNORECASE):
            unchecked[found.start() : found.end()] = "_" * len(found[0])
            arguments = map(_read, _PART.findall(phrase), found.groups())
            if not is_true(shown, *arguments):
                wrong.append("not shown: " + found[0])

    if "_" not in unchecked:
        wrong.append("no checkable claim")
    elif any(letter.isdigit() for letter in unchecked):
        wrong.append("a number is not checked: " + "".join(unchecked))
    return wrong + _misleading_frames(shown)


def _misleading_frames(shown: Picture) -> list[str]:
    """Return the vote requests and votes in flight that contradict the table of the nodes."""
    wrong = []
    for sign, sender, addressee in shown.in_flight or ():
        node = shown.nodes.get(sender)
        if sign == "vote request" and not node.role.endswith("candidate"):
            wrong.append(f"node {sender} does not campaign, but its vote request is in flight")
        if sign == "vote" and node.vote != addressee:
            wrong.append(f"node {sender} has not voted for {addressee}, but its vote flies")
    return wrong
