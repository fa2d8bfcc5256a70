"""The nodes' logs side by side, as in Figure 6 of the Raft paper, as plain data."""

from collections.abc import Collection, Iterator
from typing import NamedTuple

from raftnow.firmware.store.encoding import LOCK, RESERVED, decode_value
from raftnow.firmware.store.kvstore import ADD, EXPECT, parse
from raftnow.firmware.store.text import format_text
from raftnow.host_ui.client.printing import printable
from raftnow.host_ui.client.store_text import commands_of, entry_text, shorten
from raftnow.host_ui.model.logs import ObservedLog
from raftnow.host_ui.model.model import Model
from raftnow.host_ui.model.node_state import NodeState
from raftnow.host_ui.model.style import term_colour
from raftnow.raft.membership import decode
from raftnow.raft.message import CONFIGURATION, LEARNER, VOTER

LETTERS_MAX = 24  # A cell's text is cut to this length. Its tooltip has the whole entry.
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
    """Lay out the newest log entries as a table, with a row per node and a column per index.

    Args:
        model: The state of the cluster.
        entries_max: The largest number of columns.
        shows: In a lesson, its topics (`Lesson.shows`). Each cell then also names its term.

    Returns:
        (the log indexes, {node id: its cells}). A cell is None where no entry is known.
    """
    logs = [node.log for node in model.nodes.values() if node.log]
    last = max((log.last for log in logs), default=0)
    first_known = min((_first_known_index(model, log) for log in logs), default=1)
    first_that_fits = last - entries_max + 1
    first = max(1, first_known, first_that_fits)
    indexes = range(first, last + 1)

    # Most nodes have the same entries, so each distinct cell is made only once.
    cells_by_entry = {}

    def cell(node: NodeState, index: int) -> LogCell | None:
        entry = _observed_entry(model, node, index)
        if entry and entry not in cells_by_entry:
            cells_by_entry[entry] = _make_cell(model, *entry, shows)
        return cells_by_entry.get(entry)

    rows = {}
    for node_id in model.node_ids():
        rows[node_id] = [cell(model.nodes[node_id], index) for index in indexes]
    return indexes, rows


def _first_known_index(model: Model, log: ObservedLog) -> int:
    """Return the lowest index in `log` whose term is known.

    That is normally the first entry that this host has observed. But if that entry is committed and
    has term 1, all earlier entries have term 1 too, because terms never decrease along a log.
    """
    if log.term_at(log.first) == 1 and model.is_committed(log.first, 1):
        return 1
    return log.first


def _observed_entry(model: Model, node: NodeState, index: int) -> tuple[int, int, str] | None:
    """Return (index, term, state) of the node's entry at `index`, or None if none is known."""
    if node.log is None or index < _first_known_index(model, node.log):
        return None
    # `log.first` is the oldest observed entry, and stands in for any earlier one. An earlier
    # `index` passes the check above only if both entries are committed and have term 1.
    observed = max(index, node.log.first)
    term = node.log.term_at(observed)
    if term is None:
        return None

    if model.is_committed(observed, term):
        is_applied = index <= (node.last_applied or 0)
        state = APPLIED if is_applied else COMMITTED
    elif model.is_overruled(observed, term):
        state = SUPERSEDED
    else:
        state = APPENDED
    return index, term, state


def _make_cell(model: Model, index: int, term: int, state: str, shows: Collection[str]) -> LogCell:
    """Return the cell for entry `index` of `term`. `shows` holds a lesson's topics, if any."""
    entry = model.entry(index, term)
    text = ""
    what = "written before this host was listening"
    is_conditional = False
    if entry:
        kind, data = entry
        clauses = _clauses(kind, data)
        is_conditional = any(op == EXPECT for op, _, _ in clauses)
        what = entry_text(kind, data, model.names())
        text = _summary(clauses)
        if "members" in shows and kind == CONFIGURATION:
            text = _members_text(data)
    if "terms" in shows:
        text = f"term {term}"

    is_lesson = bool(shows)
    if is_lesson:
        note = _lesson_note(text, term, state, shows)
    else:
        note = _note(text, state, is_conditional)
    return LogCell(
        term=term,
        colour=term_colour(term),
        state=state,
        is_committed=state in (COMMITTED, APPLIED),
        text=shorten(printable(text), LETTERS_MAX),
        sign=_SIGNS.get(state, "") if text else "",
        note=note,
        tip=f"entry {index} of term {term}: {what}\n{_MEANINGS[state]}",
    )


def _note(text: str, state: str, is_conditional: bool) -> str:
    """Return the second line of a cell whose first line is `text`."""
    if not text:  # Such a cell is drawn as a small mark.
        return ""
    if state != APPLIED:
        return state
    # A conditional write may have changed nothing, although it was applied.
    return "conditional" if is_conditional else ""


def _lesson_note(text: str, term: int, state: str, shows: Collection[str]) -> str:
    """Return the second line of a lesson's cell whose first line is `text`."""
    if not text:  # Such a cell is drawn as a small mark, with room for only a number.
        return str(term)
    if "terms" in shows or "members" in shows:
        return state
    return f"term {term}, {state}"


def _summary(clauses: list[tuple[int, bytes, bytes]]) -> str:
    """Describe the first change in `clauses`, with an ellipsis if there are more."""
    changes = list(_changes(clauses))
    if not changes:
        return ""
    return changes[0] if len(changes) == 1 else f"{changes[0]}, …"


def _clauses(kind: int, data: bytes) -> list[tuple[int, bytes, bytes]]:
    """Return (operation, key, encoded value) for each clause of the commands in a log entry."""
    clauses = []
    for command in commands_of(kind, data):
        if parsed := parse(command):
            clauses += parsed
    return clauses


def _changes(clauses: list[tuple[int, bytes, bytes]]) -> Iterator[str]:
    """Yield a short description of each change in `clauses`, except for internal changes."""
    for op, key, encoded in clauses:
        # A key's first byte tells its kind. Of the reserved kinds, users see only locks.
        is_lock = key[:1] == LOCK
        is_internal = key >= RESERVED and not is_lock
        if op == EXPECT or is_internal:
            continue

        value = decode_value(encoded)
        if is_lock:
            verb = "lock" if value else "unlock"
            yield f"{verb} {key[1:].decode()}"
        elif value is None:
            yield f"delete {_key_name(key)}"
        else:
            operator = "+=" if op == ADD else "="
            yield f"{_key_name(key)} {operator} {format_text(value)}"


def _key_name(key: bytes) -> str:
    """Format a key. An integer gets brackets, because `0 = 7` would look like a false equation."""
    name = key.decode()
    return f"[{name}]" if name.removeprefix("-").isdecimal() else name


def _members_text(data: bytes) -> str:
    """Describe a configuration entry, like `voters 1 2 3, learner 4`."""
    members = decode(data).members
    words = []
    for word, wanted in (("voters", VOTER), ("learner", LEARNER)):
        if ids := [str(member) for member, _, role, _ in members if role == wanted]:
            words.append(" ".join([word, *ids]))
    return ", ".join(words)
