"""Updates a Model with what no frame reveals: a simulator's reports, and a recording's start."""

from dataclasses import replace

from raftnow.client.observer.state.caches import trim
from raftnow.client.observer.state.elections import note_split_vote
from raftnow.client.observer.state.events import (
    BACK,
    COMMIT,
    ELECTION,
    FAILURE,
    FAULT,
)
from raftnow.client.observer.state.model import Model
from raftnow.client.observer.state.node_state import NodeState
from raftnow.client.observer.state.refusals import find_refusals
from raftnow.client.observer.state.report import (
    Hardware,
    Loss,
    NodeBaseline,
    Report,
    WriteState,
)
from raftnow.client.observer.state.report_texts import WRITE_TEXTS
from raftnow.client.observer.state.transitions import (
    ENTRIES_MAX,
    note_rollback,
    note_vote,
    record_applied,
    record_commit,
    record_leader,
    record_metadata,
    record_role,
    record_term,
    reset_telemetry,
    reset_volatile,
)
from raftnow.raft.wire.message import (
    LEADER,
    METADATA,
    NOBODY,
)


def is_news(model: Model, item: Report | Hardware) -> bool:
    """Return True if applying a simulator's `item` would change `model`."""
    node = model.nodes.get(item.node)
    if node is None:
        return True
    if isinstance(item, Hardware):
        return node.hardware is None or replace(node.hardware, at_ms=item.at_ms) != item
    is_store_known = item.store is not None or (item.applied_index, item.digest) in model.stores
    has_new_store = is_store_known and (node.store is None or node.outdated)
    has_new_entry = any(model.entry(*position) is None for position in item.contents())
    has_new_fact = any(getattr(node, name) != value for name, value in item.facts.items())
    return has_new_store or has_new_entry or has_new_fact


def apply_report(model: Model, report: Report) -> None:
    """Update `model` with a simulator's report of a node's true state."""
    now_ms = report.at_ms
    model.tick(now_ms)
    model.reported_entries |= report.contents()
    trim(model.reported_entries, ENTRIES_MAX)
    _record_missed_metadata(model, report)

    node = model.nodes.setdefault(report.node, NodeState(report.node, now_ms))
    old_log = node.log
    record_term(model, node, report.term, now_ms)
    if model.is_textbook and report.vote not in (NOBODY, node.vote, node.node_id):
        note_vote(model, node, report.vote, now_ms)
    if report.role is None:  # The node is not running.
        reset_volatile(node)
        reset_telemetry(node)
        if not node.is_off:
            _forget_requests(model, node)
    else:
        record_role(model, node, report.role, now_ms)
        record_applied(model, node, report.applied_index, report.digest, now_ms, report.store)
    if model.is_scenario and report.granted > max(1, node.granted):
        text = f"{node.label} has {report.granted} votes, and needs {model.majority()}"
        model.add_event(now_ms, ELECTION, node.node_id, text)
    if report.election_at_ms != node.election_at_ms:
        node.timer_set_ms = now_ms
    for name, value in report.facts.items():
        setattr(node, name, value)
    note_rollback(model, node, old_log, now_ms)

    if report.role == LEADER:
        record_leader(model, node, report.term)
    note_split_vote(model, now_ms)
    if report.role is not None:
        record_commit(model, node, report.commit_index, now_ms)
        find_refusals(model, node, now_ms)


def _record_missed_metadata(model: Model, report: Report) -> None:
    """Record the metadata entries whose commit this host has seen before their content."""
    for (index, term), (kind, data) in report.contents().items():
        is_new = kind == METADATA and index > max(model.metadata_labels, default=0)
        is_missed = is_new and any(event.index == index for event in model.events)
        if is_missed and model.is_committed(index, term):
            if text := record_metadata(model, index, data, report.at_ms):
                model.add_event(report.at_ms, COMMIT, None, text, index=index)


def _forget_requests(model: Model, sender: NodeState) -> None:
    """Forget the decisions on the requests of a node that has stopped."""
    for node in model.nodes.values():
        node.decisions.pop(sender.node_id, None)


def apply_hardware(model: Model, hardware: Hardware) -> None:
    """Update `model` with what a simulator shows of a board."""
    now_ms = hardware.at_ms
    model.tick(now_ms)
    node = model.nodes.setdefault(hardware.node, NodeState(hardware.node, now_ms))
    before = node.hardware or hardware
    node.hardware = hardware
    node.name = hardware.name
    if hardware.write != before.write:
        node.write_ms = now_ms
        if hardware.write and hardware.write != WriteState.WAITING:
            text = f"a write of {node.label} has failed: {WRITE_TEXTS[hardware.write]}"
            model.add_event(now_ms, FAILURE, node.node_id, text)
    if hardware.has_power != before.has_power:
        kind, state = (BACK, "on") if hardware.has_power else (FAULT, "off")
        model.add_event(now_ms, kind, node.node_id, f"{node.label} is switched {state}")
        # A loss of power clears a node's own faults.
        model.faults = {one: ms for one, ms in model.faults.items() if one.nodes != (node.node_id,)}


def apply_loss(model: Model, loss: Loss) -> None:
    """Forget an ack that does not reach its leader."""
    if node := model.nodes.get(loss.node):
        node.acks = tuple(
            ack for ack in node.acks if ack.seq != loss.seq or ack.leader not in loss.missed
        )


def baseline_of(model: Model, node: NodeState, now_ms: int) -> NodeBaseline:
    """Return what `model` knows of `node` from frames that may never be repeated."""
    known = NodeBaseline(
        now_ms, node.node_id, node.name, node.unreachable, not node.votes, node.settings
    )
    if node.store is None:
        return known
    digest = next((digest for (_, digest), one in model.stores.items() if one == node.store), 0)
    return replace(known, applied_index=node.store.index, digest=digest, store=node.store.snapshot)


def apply_baseline(model: Model, item: NodeBaseline) -> None:
    """Add a node of which no frame has arrived."""
    model.tick(item.at_ms)
    node = model.nodes.setdefault(item.node_id, NodeState(item.node_id, item.at_ms))
    node.name = item.name
    node.unreachable = item.is_unreachable
    node.votes = not item.is_learner
    node.settings = item.settings
    if item.store is not None:
        record_applied(model, node, item.applied_index, item.digest, item.at_ms, item.store)
