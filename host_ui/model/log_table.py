"""The nodes' logs side by side, as in Figure 6 of the Raft paper, as plain data."""

from collections.abc import Collection, Iterator
from typing import NamedTuple

from raftnow.firmware.store.encoding import LOCK, RESERVED, decode_value
from raftnow.firmware.store.kvstore import ADD, EXPECT, parse
from raftnow.firmware.store.text import format_text
from raftnow.host_ui.client.printing import printable
from raftnow.host_ui.client.store_text import commands_of, entry_text, shortened
from raftnow.host_ui.model.logs import ObservedLog
from raftnow.host_ui.model.model import Model
from raftnow.host_ui.model.node_state import NodeState
from raftnow.host_ui.model.style import term_colour
from raftnow.raft.membership import decode
from raftnow.raft.message import CONFIGURATION, LEARNER, VOTER

LETTERS_MAX = 24  # in a cell; its tooltip has the whole entry
APPENDED = "appended"
COMMITTED = "committed"
APPLIED = "applied"
SUPERSEDED = "conflicts"
_SIGNS = {APPLIED: "✓", SUPERSEDED: "✕"}
_MEANINGS = {
    APPENDED: "appended, but not committed yet",
    COMMITTED: "committed, but not applied on this node yet",
    APPLIED: "committed, and applied to the store of this node",
    SUPERSEDED: "another entry is committed here, and will replace it",
}


class LogCell(NamedTuple):
    """One entry in one node's log. It is drawn filled if it is committed, and otherwise dashed.

    Attributes:
        colour: The name of its term's colour.
        state: APPENDED, COMMITTED, APPLIED or SUPERSEDED.
        text: What was written, like `lamp = true`. If it is empty, the entry is a small mark: no
            user has written it, or this host has not seen it.
        sign: A symbol to follow `text`, or "".
        note: A second line in small letters, or "".
        tip: A description of the entry and its state.
    """

    term: int
    colour: str
    state: str
    is_committed: bool
    text: str
    sign: str
    note: str
    tip: str


def log_table(
    model: Model, entries_max: int, shows: Collection[str] = ()
) -> tuple[range, dict[int, list[LogCell | None]]]:
    """Return the newest `entries_max` log indexes, and {node id: its entry at each, or None}.

    `shows` is that of a Lesson, in which each cell also names its term.
    """
    logs = [node.log for node in model.nodes.values() if node.log]
    last = max((log.last for log in logs), default=0)
    first = max(1, min((_first(model, log) for log in logs), default=1), last - entries_max + 1)
    indexes = range(first, last + 1)
    made = {}

    def cell(node: NodeState, index: int) -> LogCell | None:
        entry = _observed(model, node, index)
        if entry and entry not in made:  # most nodes have the same entries
            made[entry] = _cell(model, *entry, shows)
        return made.get(entry)

    return indexes, {n: [cell(model.nodes[n], at) for at in indexes] for n in model.node_ids()}


def _first(model: Model, log: ObservedLog) -> int:
    """Return the first index whose term is known, even if this host began to listen after it.

    Terms never decrease along a log, so all entries before a committed one of term 1 are that too.
    """
    return 1 if log.term_at(log.first) == 1 and model.is_committed(log.first, 1) else log.first


def _observed(model: Model, node: NodeState, index: int) -> tuple[int, int, str] | None:
    """Return (index, term, state) of the node's entry at `index`, or None if none is known."""
    if node.log is None or index < _first(model, node.log):
        return None
    observed = max(index, node.log.first)
    term = node.log.term_at(observed)
    if term is None:
        return None
    if model.is_committed(observed, term):
        return index, term, APPLIED if index <= (node.last_applied or 0) else COMMITTED
    return index, term, SUPERSEDED if model.is_overruled(observed, term) else APPENDED


def _cell(model: Model, index: int, term: int, state: str, shows: Collection[str]) -> LogCell:
    entry = model.entry(index, term)
    text = ""
    what = "written before this host was listening"
    clauses = _clauses(*entry) if entry else []
    if entry:
        changes, what = list(_changes(clauses)), entry_text(*entry, model.names())
        text = changes[0] + ", …" if changes[1:] else "".join(changes)
        if "members" in shows and entry[0] == CONFIGURATION:
            text = _members(entry[1])
    if "terms" in shows:
        text = f"term {term}"
        note = state
    elif shows:
        note = f"term {term}, " * ("members" not in shows) + state if text else str(term)
    elif text and state == APPLIED:  # a conditional write may have changed nothing
        note = "conditional" if any(op == EXPECT for op, _, _ in clauses) else ""
    else:
        note = state if text else ""
    texts = shortened(printable(text), LETTERS_MAX), _SIGNS.get(state, "") if text else "", note
    tip = f"entry {index} of term {term}: {what}\n{_MEANINGS[state]}"
    return LogCell(term, term_colour(term), state, state in (COMMITTED, APPLIED), *texts, tip)


def _clauses(kind: int, data: bytes) -> list[tuple[int, bytes, bytes]]:
    return [clause for command in commands_of(kind, data) for clause in parse(command) or ()]


def _changes(clauses: list[tuple[int, bytes, bytes]]) -> Iterator[str]:
    """Yield a few words for each change that a user has asked for in a log entry's `clauses`."""
    for op, key, encoded in clauses:
        if op == EXPECT or (key >= RESERVED and key[:1] != LOCK):
            continue
        value = decode_value(encoded)
        if key[:1] == LOCK:
            yield f"{'lock' if value else 'unlock'} {key[1:].decode()}"
        elif value is None:
            yield f"delete {_key_name(key)}"
        else:
            yield f"{_key_name(key)} {'+=' if op == ADD else '='} {format_text(value)}"


def _key_name(key: bytes) -> str:
    """Put an integer key in brackets, because `0 = 7` would read as a wrong sum."""
    name = key.decode()
    return f"[{name}]" if name.removeprefix("-").isdecimal() else name


def _members(data: bytes) -> str:
    members = decode(data).members
    words = []
    for word, wanted in (("voters", VOTER), ("learner", LEARNER)):
        if ids := [str(member) for member, _, role, _ in members if role == wanted]:
            words.append(" ".join([word, *ids]))
    return ", ".join(words)
