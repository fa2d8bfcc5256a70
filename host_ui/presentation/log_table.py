"""The nodes' logs side by side, as in Figure 6 of the Raft paper, as plain data."""

from collections import Counter
from collections.abc import Collection
from typing import NamedTuple

from raftnow.client.observer.state.entry_labels import (
    condition_text,
    entry_label,
    written_text,
)
from raftnow.client.observer.state.metadata_changes import change_of, read_fields
from raftnow.client.observer.state.model import Model
from raftnow.client.observer.state.node_state import NodeState
from raftnow.client.observer.state.rules import COMMIT_OLD
from raftnow.client.text.store_text import entry_text
from raftnow.host_ui.presentation.tiles import start_up_index, text_of
from raftnow.raft.wire.configuration import decode
from raftnow.raft.wire.message import CONFIGURATION, LEARNER, METADATA, OPEN_SESSION, REMOVED, VOTER

APPENDED = "appended"
STORED = "stored"
COMMITTED = "committed"
SUPERSEDED = "conflicts"
UP_TO = "up to "  # begins the text of a fold in which the node's log ends
_MEANINGS = {
    APPENDED: "appended, but not committed yet",
    STORED: "committed, but this node does not know that yet",
    COMMITTED: "committed",
    SUPERSEDED: "conflicts with the entry that is committed at this index",
}
_CHANGES = {REMOVED: "remove", LEARNER: "add", VOTER: "promote"}  # by a member's new role


class LogCell(NamedTuple):
    """One entry in one node's log, or all its entries in a Fold.

    Attributes:
        state: APPENDED, STORED, COMMITTED or SUPERSEDED.
        text: What was written, like `lamp = true`, or "" if only its term is shown.
        note: Its condition, and whether it was rejected.
        tip: A description of the entry and its state.
        is_refused: True if it is committed, but has changed nothing.
        is_internal: True if the cluster has written it for itself, such as a session.
        change: With the topic `members`, what a list of members changes, like `remove 3`.
    """

    term: int
    state: str
    text: str
    note: str
    tip: str
    is_refused: bool = False
    is_internal: bool = False
    change: str = ""

    @property
    def is_committed(self) -> bool:
        return self.state in (STORED, COMMITTED)

    @property
    def full_text(self) -> str:
        """What is copied: one line, which also says whether the entry is committed."""
        state = "committed" if self.is_committed else "not committed"
        facts = ", ".join(filter(None, [f"term {self.term}", state, self.note]))
        return f"{self.text} ({facts})".strip().replace("\n", " ")


class Copies(NamedTuple):
    """The number of voters known to hold an entry, including the leader, and the quorum size."""

    index_counted: int
    holders: int
    needed: int


class Fold(NamedTuple):
    """Older entries that share one column. `cells` has a cell, or None, for each row."""

    indexes: range
    cells: list[LogCell | None]


class LogTable(NamedTuple):
    """The newest log entries, with a row for each node and a column for each index.

    Attributes:
        indexes: The log index of each column.
        rows: {node id: its cells}. A cell is None where no entry is known.
        folds: The entries before `indexes`. Committed ones never share a fold with others.
        commit_index: The highest index that is known to be committed.
        copies: Those of the leader's first uncommitted entry of its own term, or None.
        matches: {node id: the match index that its leader has for it}, with the topic `progress`.
    """

    indexes: range
    rows: dict[int, list[LogCell | None]]
    folds: list[Fold]
    commit_index: int
    copies: Copies | None
    matches: dict[int, int]

    @property
    def copies_text(self) -> str:
        if self.copies is None:
            return ""
        index, count, needed = self.copies
        # The count stands below the first uncommitted entry, which may be another one.
        entry = "" if index == self.commit_index + 1 else f"entry {index}: "
        acks = "1 ack" if count == 2 else f"{count - 1} acks"
        result = f"needs {needed - count} more" if count < needed else "a majority"
        return f"{entry}leader + {acks}, {result}"


def log_table(model: Model, entries_max: int, shows: Collection[str] = ()) -> LogTable:
    """Lay out the logs of `model` in at most `entries_max` columns. RecordedRun has `shows`."""
    logs = [node.log for node in model.nodes.values() if node.log]
    last = max((log.last for log in logs), default=0)
    first = max(1, model.example_index + 1, last - entries_max + 1)
    is_plain = not shows or "basics" in shows
    # Entries from before the user's first write share one cell. Most lessons show them all.
    while is_plain and first <= last and _is_unknown_or_start_up(model, first):
        first += 1
    indexes = range(first, last + 1)

    # Most nodes have the same entries, so each distinct cell is made only once.
    cells = {}

    def cell(node: NodeState, index: int) -> LogCell | None:
        entry = _observed_entry(model, node, index)
        if entry and entry not in cells:
            cells[entry] = _make_cell(model, *entry, shows)
        return cells.get(entry)

    nodes = [model.nodes[node_id] for node_id in model.node_ids()]
    rows = {node.node_id: [cell(node, index) for index in indexes] for node in nodes}
    commit_index = _commit_index(model)
    split = min(first, commit_index + 1)
    folds = [
        Fold(folded, [_folded_cell(model, node, folded) for node in nodes])
        for folded in (range(1, split), range(split, first))
        if folded
    ]
    copies = _copies(model, commit_index + 1)
    matches = {
        node.node_id: leader.match_indexes[node.node_id]
        for node in nodes
        if "progress" in shows and (leader := model.tracker_of(node))
    }
    return LogTable(indexes, rows, folds, commit_index, copies, matches)


def _commit_index(model: Model) -> int:
    if model.committed is not None:
        return model.committed.last
    # This host has not seen a leader yet.
    return max((node.commit_index or 0 for node in model.nodes.values()), default=0)


def majority_note(model: Model) -> str:
    """Return why an entry that a majority holds is not committed, or "". For a scenario."""
    # By Log Matching, a majority that holds a later entry holds this one too.
    index = _commit_index(model) + 1
    logs = [model.nodes[voter].log for voter in model.voters()]
    terms = Counter(log.term_at(index) for log in logs if log and log.term_at(index))
    term, count = max(terms.items(), key=lambda item: item[1], default=(0, 0))
    if count < model.majority():
        return ""

    leader = model.acting_leader()
    if leader is None or leader.log is None:
        why = "A new leader must first commit an entry of its own term"
    elif leader.log.term_at(index) != term:
        why = f"The leader of term {leader.term} lacks it, and will overwrite it"
    elif leader.term == term or COMMIT_OLD in (model.rules or ()):
        return ""  # The leader only waits for acks.
    else:
        why = f"The leader must first commit an entry of term {leader.term}"
    held = f"Entry {index} of term {term} is on {count} of {len(logs)} nodes, but is not committed"
    return f"{held}. {why} (§5.4.2)."


def _committed_entry(model: Model, index: int) -> tuple[int, bytes] | None:
    return model.entry(index, model.committed_term(index) or 0)


def _is_start_up(model: Model, index: int) -> bool:
    """Return True if the entry at `index` is committed, and only prepares writes."""
    kind, data = _committed_entry(model, index) or (None, b"")
    is_write = kind is not None and bool(written_text(kind, data))
    is_zeroing = model.is_scenario and is_write and index == start_up_index(model)
    return is_zeroing or kind == OPEN_SESSION or (kind, index) == (CONFIGURATION, 1)


def _is_unknown_or_start_up(model: Model, index: int) -> bool:
    is_committed = model.committed is not None and index <= model.committed.last
    return is_committed and (not _committed_entry(model, index) or _is_start_up(model, index))


def _copies(model: Model, first_index: int) -> Copies | None:
    """Return `LogTable.copies`. The entries from `first_index` on are not committed."""
    leader = model.acting_leader()
    if leader is None or leader.log is None:
        return None
    log = leader.log
    # A leader counts the copies only of an entry of its own term (§5.4.2).
    own_index, term = log.runs[-1]
    index = max(first_index, own_index)
    if term != leader.term or index > log.last:
        return None
    holders = set(model.holders(index, term)).intersection(model.voters())
    # A simulator also reports the copies of which the leader does not know yet.
    holders -= {node_id for node_id, match in leader.match_indexes.items() if match < index}
    return Copies(index, len(holders | {leader.node_id}), model.majority())


def _folded_cell(model: Model, node: NodeState, indexes: range) -> LogCell | None:
    """Return one cell for the node's entries among `indexes`, in the state of the last of them."""
    last = min(indexes[-1], node.log.last if node.log else 0)
    if last < indexes.start:
        return None
    state = COMMITTED if last <= _commit_index(model) else APPENDED
    # This host may not know the terms of old entries.
    if model.committed_term(last) and (entry := _observed_entry(model, node, last)):
        _, _, state = entry

    name = "start-up" if all(_is_start_up(model, index) for index in indexes) else "earlier"
    text = name if last == indexes[-1] else f"{UP_TO}{last}"
    tip = f"{name}: the entries up to {last}\nentry {last}: {_MEANINGS[state]}"
    return LogCell(0, state, text, "", tip)


def _observed_entry(model: Model, node: NodeState, index: int) -> tuple[int, int, str] | None:
    """Return (index, term, state) of the node's entry at `index`, or None if none is known."""
    if node.log is None:
        return None
    # An entry in the node's snapshot is committed, and so is the same on all nodes.
    has_snapshot = node.is_off or node.log.first <= (node.commit_index or 0)
    is_in_snapshot = has_snapshot and index < node.log.first
    term = model.committed_term(index) if is_in_snapshot else node.log.term_at(index)
    if term is None:
        return None

    if model.is_committed(index, term):
        # A real board reports its commit index only now and then.
        is_unreported = not node.is_reported or (node.is_off and not model.is_scenario)
        is_aware = is_unreported or index <= (node.commit_index or 0)
        return index, term, COMMITTED if is_aware else STORED
    return index, term, SUPERSEDED if model.is_overruled(index, term) else APPENDED


def _metadata_label(model: Model, index: int, data: bytes) -> str:
    """Return what an entry with cluster metadata has changed, or will change once committed."""
    fields = read_fields(data)
    if fields and index > max(model.metadata_labels, default=0):
        return change_of(model.metadata, fields).label
    return model.metadata_labels.get(index) or entry_label(METADATA, data)


def _members_change(model: Model, index: int, data: bytes) -> str:
    """Return `LogCell.change`. The previous list is always committed (thesis 4.1)."""
    for earlier in range(index - 1, 0, -1):
        kind, old_data = _committed_entry(model, earlier) or (None, b"")
        if kind == CONFIGURATION:
            old = decode(old_data)
            return ", ".join(
                f"{_CHANGES[role]} {member}"
                for member, _, role, _ in decode(data).members
                if role != old.role_of(member)
            )
    return ""


def _make_cell(model: Model, index: int, term: int, state: str, shows: Collection[str]) -> LogCell:
    entry = model.entry(index, term)
    text = ""
    change = ""
    what = "written before this host was listening"
    if entry:
        kind, data = entry
        what = entry_text(kind, data, model.names())
        text = _metadata_label(model, index, data) if kind == METADATA else text_of(entry, shows)
        if kind == CONFIGURATION and "members" in shows:
            change = _members_change(model, index, data)

    refusal = model.refusals.get(index) if state in (STORED, COMMITTED) else None
    note = condition_text(*entry, model.names(), is_refused=bool(refusal)) if entry else ""
    if refusal:
        note = f"{note}: rejected" if note else "rejected"

    tip = f"entry {index} of term {term}: {what}\n{_MEANINGS[state]}"
    if refusal:
        tip += f", but rejected: {refusal}"
    is_internal = entry is not None and not written_text(*entry)
    return LogCell(term, state, text, note, tip, bool(refusal), is_internal, change)
