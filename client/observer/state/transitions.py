"""Records a node's new term, role, commit index or store in a Model, with the events that follow.

It makes no difference here whether a frame or a simulator's report has revealed the change.
"""

from contextlib import suppress

from raftnow.client.observer.state.caches import trim
from raftnow.client.observer.state.entry_labels import condition_text, written_text
from raftnow.client.observer.state.events import (
    COMMIT,
    ELECTION,
    ROLE,
    ROLLBACK,
)
from raftnow.client.observer.state.logs import ObservedLog
from raftnow.client.observer.state.metadata_changes import change_of, read_fields
from raftnow.client.observer.state.model import Model
from raftnow.client.observer.state.node_state import NodeState
from raftnow.client.observer.state.report import (
    read_store,
)
from raftnow.client.observer.state.stores import Store
from raftnow.client.text.store_text import entry_text, is_same
from raftnow.raft.wire.message import (
    CANDIDATE,
    FOLLOWER,
    LEADER,
    METADATA,
    NOBODY,
    PRE_CANDIDATE,
)

COMMITS_MAX = 512  # One frame adds at most this many commit events.
TERMS_MAX = 256
STORES_MAX = 64
ENTRIES_MAX = 256


def note_rollback(model: Model, node: NodeState, old: ObservedLog | None, now_ms: int) -> None:
    """Add an event if the node has replaced entries of its `old` log (§5.3)."""
    new = node.log
    if old is None or new is None or new is old:
        return
    # Terms change only where a run begins.
    for index in sorted(start for start, _ in (*old.runs, *new.runs)):
        terms = old.term_at(index), new.term_at(index)
        if None not in terms and terms[0] != terms[1]:
            entry = model.entry(index, terms[0] or 0)
            what = f"entry {index}" if index == old.last else f"entries {index} to {old.last}"
            if index == old.last and entry and (written := written_text(*entry)):
                what += f" ({written})"
            model.add_event(now_ms, ROLLBACK, node.node_id, f"{node.label} rolls back {what}")
            return


def reset_telemetry(node: NodeState) -> None:
    node.uptime_s = None
    node.wear = None
    node.app = None
    node.app_error = None
    node.app_status = None


def reset_volatile(node: NodeState) -> None:
    """Clear the volatile state, such as role and store, after a restart (Figure 2)."""
    node.role = None
    node.leader = None
    node.commit_index = None
    node.applied_index = None
    node.store = None
    node.decisions = {}
    # Only the durable entries are sure to have survived.
    if node.log is not None and node.durable_index is not None:
        node.log = node.log.up_to(node.durable_index)


def record_term(model: Model, node: NodeState, term: int, now_ms: int) -> None:
    """Record that `node` is in `term`, which may be the same term as before."""
    if model.term is not None and term > model.term:
        _note_unreachable_leader(model, node, now_ms)
    if node.role == LEADER and term > (node.term or 0):
        text = f"{node.label} steps down: it has seen the newer term {term}"
        model.add_event(now_ms, ROLE, node.node_id, text)
    if node.term != term:
        node.term = term
        # Role, vote and leader are per term, so they are unknown again.
        node.role = None
        node.vote = None
        node.leader = None
    if model.term is None or term > model.term:
        model.term = term


def _note_unreachable_leader(model: Model, sender: NodeState, now_ms: int) -> None:
    """Mark the leader as unreachable if that has caused a new term, even before UNREACHABLE_MS."""
    leader = model.nodes.get(model.leader() or NOBODY)
    if leader is not None and leader is not sender and not leader.is_reported:
        if now_ms - leader.last_seen_ms >= leader.timeouts.election_min_ms:
            model.mark_silent(leader, now_ms)


def record_role(model: Model, node: NodeState, role: int, now_ms: int) -> None:
    """Record the node's role, and add an event if the node campaigns, leads or steps down."""
    before = node.role
    if role == before:
        return
    node.role = role
    node.role_ms = now_ms
    assert node.term is not None  # Every caller has run `record_term`.
    if role == LEADER and model.leaders.get(node.term) != node.node_id:
        text = f"{node.label} leads term {node.term}"
        brief = f"{node.label} has a majority, and leads term {node.term}" if before else ""
        model.add_event(now_ms, ROLE, node.node_id, text, brief=brief)
    elif role == CANDIDATE:
        node.granted = 1  # A candidate votes for itself (§5.2).
        text = f"{node.label} asks for votes in term {node.term}"
        model.add_event(now_ms, ELECTION, node.node_id, text)
    elif role == PRE_CANDIDATE and before != CANDIDATE:
        text = f"{node.label} has no leader, and asks for pre-votes"
        model.add_event(now_ms, ELECTION, node.node_id, text, is_detail=not model.is_scenario)
    if before == LEADER:
        text = f"{node.label} steps down"
        if model.is_cut_off(node.node_id, now_ms):
            quorum_s = node.timeouts.quorum_ms / 1000
            text += f": no majority has answered for {quorum_s:g} s"
        model.add_event(now_ms, ROLE, node.node_id, text)


def record_leader(model: Model, node: NodeState, term: int) -> None:
    """Record that `node` leads `term`, and so has replaced the leaders of earlier terms."""
    if term in model.leaders:
        return
    model.leaders[term] = node.node_id
    if len(model.leaders) > TERMS_MAX:
        del model.leaders[min(model.leaders)]
    for other in model.nodes.values():
        if other.role == LEADER and (other.term or 0) < term and not other.is_reported:
            other.role = None  # The old leader may be a follower now, or dead.


def record_commit(model: Model, node: NodeState, index: int, now_ms: int) -> None:
    """Record that the log of `node` is committed up to `index`."""
    committed = node.log.up_to(index) if node.log else None
    if committed is not None:
        before = model.committed
        model.committed = committed if before is None else before.with_segment(committed)
    if node.term == model.term or node.is_reported:
        _advance_commit_index(model, index, now_ms)


def _advance_commit_index(model: Model, index: int, now_ms: int) -> None:
    """Advance the commit index to `index`, adding an event for each newly committed entry."""
    if model.commit_index is None:
        # The entries that were committed before this host began to listen get no events.
        model.commit_index = index
        return
    before = model.commit_index
    model.commit_index = max(index, before)

    # After a large jump, only the last COMMITS_MAX entries get an event.
    first = max(before, index - COMMITS_MAX) + 1
    for entry_index in range(first, index + 1):
        term = model.committed_term(entry_index)
        entry = None if term is None else model.entry(entry_index, term)
        if entry is None:  # This host does not know the entry's content.
            text = f"entry {entry_index} is committed"
            brief = ""
        else:
            what = entry_text(*entry, model.names())
            text = f"{what} (entry {entry_index} of term {term} is committed)"
            brief = written_text(*entry)
            if brief and (condition := condition_text(*entry, model.names())):
                brief += f" ({condition})"
            if brief and model.is_textbook:
                brief += " is committed"
            kind, data = entry
            if kind == METADATA:
                brief = record_metadata(model, entry_index, data, now_ms)
        model.add_event(
            now_ms, COMMIT, None, text, is_detail=not brief, brief=brief, index=entry_index
        )


def record_metadata(model: Model, index: int, data: bytes, now_ms: int) -> str:
    """Record the committed metadata entry `index`, and return `Change.event`."""
    fields = read_fields(data)
    if fields is None:
        return ""
    change = change_of(model.metadata, fields)
    model.metadata = fields
    model.metadata_ms = now_ms
    model.metadata_labels[index] = change.label
    trim(model.metadata_labels, ENTRIES_MAX)
    return change.event


def record_applied(
    model: Model,
    node: NodeState,
    index: int,
    digest: int,
    now_ms: int,
    snapshot: bytes | None = None,
) -> None:
    """Record the node's applied index and, if possible, its store.

    The store is known if the node has sent it as `snapshot`, or if a store with the same `index`
    and `digest` was received before.
    """
    is_ahead = index > max(model.announced_index, node.applied_index or index)
    if is_ahead and node.role == FOLLOWER and model.beat_ms is not None:
        node.counted = now_ms, index
    node.applied_index = index
    node.commit_index = max(node.commit_index or 0, index)
    if snapshot is not None:
        # The snapshot data can be corrupt if the recording has been edited.
        with suppress(ValueError):
            model.stores[index, digest] = read_store(index, snapshot)
        trim(model.stores, STORES_MAX)
    if store := model.stores.get((index, digest)):
        _record_store(node, store, now_ms)


def _record_store(node: NodeState, store: Store, now_ms: int) -> None:
    """Record that the node has `store`. Note `now_ms` for each key whose value has changed."""
    if node.store is not None:
        old = node.store.values
        new = store.values
        # Forget the keys that the previous store had already lost. A key that was deleted just now
        # stays in `changed_ms` until the next call.
        for key in node.changed_ms.keys() - old.keys():
            del node.changed_ms[key]
        if store is not node.store:
            for key in old.keys() | new.keys():
                if not is_same(old.get(key), new.get(key)):
                    node.changed_ms[key] = now_ms
    node.store = store


def note_vote(model: Model, node: NodeState, candidate: int, now_ms: int) -> None:
    text = f"{node.label} votes for {model.label(candidate)} in term {node.term}"
    model.add_event(now_ms, ELECTION, node.node_id, text, is_detail=not model.is_scenario)
