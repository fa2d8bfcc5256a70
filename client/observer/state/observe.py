"""Updates a Model with what a frame reveals about the nodes.

Whatever no frame has reported is None; nothing is guessed. One inference is made: a node that
reports the applied index and digest of a known store has that store.

The radio may duplicate or reorder frames, and anyone can replay them. A node's frame therefore
counts only if its (incarnation, epoch, seq) is higher than that of the previous one.
"""

from collections.abc import Sequence
from contextlib import suppress

from raftnow.client.observer.state.elections import note_split_vote
from raftnow.client.observer.state.events import (
    ALARM,
    BACK,
    FAILURE,
    NOTE,
    REBOOT,
)
from raftnow.client.observer.state.logs import ObservedLog
from raftnow.client.observer.state.model import PUSH_MS, UNREACHABLE_MS, Model
from raftnow.client.observer.state.node_state import LOW_MEMORY, Ack, NodeState
from raftnow.client.observer.state.refusals import find_refusals
from raftnow.client.observer.state.report import (
    AGREED_SETTINGS,
)
from raftnow.client.observer.state.transitions import (
    note_rollback,
    note_vote,
    record_applied,
    record_commit,
    record_leader,
    record_role,
    record_term,
    reset_telemetry,
    reset_volatile,
)
from raftnow.client.protocol.acked_leader import after_ack
from raftnow.client.protocol.client import ReceivedFrame
from raftnow.client.status.app_status import AppStatus, with_blocking_advice
from raftnow.client.status.counters import Neighbour, decode_neighbours, decode_wear
from raftnow.client.status.neighbours import NeighbourTable, heard_between
from raftnow.client.text.names import ROLE_NAMES
from raftnow.firmware.frame_types import ANNOUNCE, APP_CHUNK, DISCOVER, HELLO, RELAY_REQUEST, STATUS
from raftnow.firmware.node.admin import APP_STATUS, MEMBERS, NEIGHBOURS, WEAR
from raftnow.firmware.node.peers import name_in
from raftnow.firmware.node.uplink import HOLD_BEATS
from raftnow.raft.interfaces import Member
from raftnow.raft.wire.configuration import decode
from raftnow.raft.wire.framing import SRC_AT
from raftnow.raft.wire.message import (
    ACK,
    APPEND,
    CANDIDATE,
    FIRST_CLIENT_ID,
    FOLLOWER,
    FORWARD,
    GRANTED,
    LEADER,
    NOBODY,
    PRE_CANDIDATE,
    PRE_VOTE,
    REMOVED,
    RESULT,
    SUCCESS,
    VOTE,
    VOTE_REQUEST,
    VOTER,
    Message,
)


def apply_frame(model: Model, received: ReceivedFrame) -> None:
    """Update `model` with the next frame, in the order of reception."""
    model.tick(received.at_ms)
    if received.is_copy:
        model.copies += 1
    for alarm in model.checker.take(received):
        model.alarms += 1
        text = f"{alarm.property}: {alarm.text}"
        # In a scenario, the simulator's own checker reports the violation.
        model.add_event(received.at_ms, ALARM, alarm.other.node, text, is_detail=model.is_scenario)

    message = received.message
    if message is None:
        # A frame that was dropped for lack of a handshake still shows that its sender is in range.
        if received.reason == "unverified":
            model.unverified_ms[received.frame[SRC_AT]] = received.at_ms
        return

    if message.type == APP_CHUNK:
        model.app_size = message.total
        model.app_ms = received.at_ms
    model.frame_bytes_max = max(model.frame_bytes_max, len(received.frame))
    if received.ours or message.src >= FIRST_CLIENT_ID:
        if message.type == FORWARD:
            model.has_client = True
        return
    if message.src == NOBODY or message.type in (DISCOVER, ANNOUNCE):
        # Skip a collector's own frames, which have NOBODY as their sender. Skip discovery frames
        # too, because they are numbered separately from a node's other frames
        # (raft.wire.framing.Codec).
        return

    node = _get_or_add_sender(model, message, received.at_ms)
    if _accept_if_newest(model, node, message, received.at_ms):
        _update_node(model, node, message, received)


def _get_or_add_sender(model: Model, message: Message, now_ms: int) -> NodeState:
    """Return the node that sent `message`, after adding it to the model if it is new."""
    node = model.nodes.get(message.src)
    if node is None:
        node = NodeState(message.src, now_ms, votes=model.members.get(message.src, True))
        model.nodes[message.src] = node

    # A HELLO carries the node's name, which the event below needs. The handshake ensures that a
    # node's first accepted frame is a HELLO.
    if message.type == HELLO:
        node.name = name_in(message)
        node.settings = {name: getattr(message, name) for name in AGREED_SETTINGS}
    is_first_frame = node.epoch is None
    if is_first_frame:
        is_detail = node.is_reported or not node.unreachable
        model.add_event(now_ms, BACK, node.node_id, f"{node.label} is online", is_detail)
    return node


def _update_node(model: Model, node: NodeState, message: Message, received: ReceivedFrame) -> None:
    """Record what the newest frame of `node` reveals."""
    if not node.is_reported:
        old_log = node.log
        _infer_raft_state(model, node, message, received)
        note_rollback(model, node, old_log, received.at_ms)
        note_split_vote(model, received.at_ms)
        find_refusals(model, node, received.at_ms)
    _record_telemetry(model, node, message, received.at_ms)
    _record_progress(model, node, message, received.at_ms)


def _record_progress(model: Model, node: NodeState, message: Message, now_ms: int) -> None:
    """Record the evidence that a leader works: the answers to it, and its commits."""
    is_vote = message.type == VOTE and message.flags & GRANTED and not message.flags & PRE_VOTE
    # A deposed leader gets an ACK too, which tells it the new term.
    is_ack = message.type == ACK and model.leaders.get(message.term) in (None, message.dst)
    if is_ack or is_vote:
        ack = Ack(message.dst, message.term, message.seq, now_ms)
        node.acks = (*node.acks[-1:], ack)
    elif message.type == APPEND and node is model.acting_leader():
        # Without a no-op, a new leader may not learn for long what is committed already.
        commit_index = model.commit_index if model.is_textbook else message.commit_index
        model.progress.take(message, commit_index or 0, now_ms)


def _infer_raft_state(
    model: Model, node: NodeState, message: Message, received: ReceivedFrame
) -> None:
    _record_contact(model, node, received.at_ms)
    record_term(model, node, message.term, received.at_ms)
    if message.type == APPEND:
        _on_append(model, node, message, received.at_ms)
    elif message.type == ACK:
        _on_ack(model, node, message, received.at_ms)
    elif message.type == VOTE_REQUEST:
        _on_vote_request(model, node, message, received.at_ms)
    elif message.type == VOTE:
        _on_vote(model, node, message, received.at_ms)
    elif message.type == STATUS:
        _on_status(model, node, message, received)
    elif message.type == RESULT:
        node.leader = message.leader


def _record_telemetry(model: Model, node: NodeState, message: Message, now_ms: int) -> None:
    """Record what a frame reveals besides the Raft state. No report of a simulator has that."""
    node.last_seen_ms = now_ms
    if node.leader or message.type == ACK:
        node.leaderless_ms = None
    elif not node.frames:
        node.leaderless_ms = now_ms
    node.frames += 1
    model.heard_ms = now_ms
    if message.type == APPEND:
        model.announced_index = max(model.announced_index, message.commit_index)
    if message.type == APPEND and message.term == model.term:
        model.beat_ms = now_ms
    elif message.type == ACK:
        _record_heap(model, node, message.heap, now_ms)
        # An RSSI of 0 means that the leader's frame was relayed.
        node.leader_rssi = message.rssi or None
    elif message.type == STATUS:
        _record_heap(model, node, message.heap, now_ms)
        node.uptime_s = message.uptime_s
        _record_status_part(model, node, message, now_ms)

    # Track the relay node through which this node reaches the leader.
    if message.type == RELAY_REQUEST:
        node.via = message.via
        node.via_ms = now_ms
    elif now_ms - node.via_ms > HOLD_BEATS * node.timeouts.heartbeat_ms or node.role == LEADER:
        node.via = None  # The relay request has expired, or the node now leads.


def _accept_if_newest(model: Model, node: NodeState, message: Message, now_ms: int) -> bool:
    """Return True if this is the node's newest frame. Also detect gaps and restarts."""
    if node.incarnation is not None and message.incarnation != node.incarnation:
        # A lower incarnation is treated as a replay, unless the known incarnation is unreachable.
        if message.incarnation < node.incarnation and not node.unreachable:
            return False
        # A change from incarnation 0 means that the node has just joined. Any other change means
        # that its flash was erased.
        if node.is_removed:
            node.unreachable = False
            model.add_event(now_ms, BACK, node.node_id, f"a new board joins as {node.label}")
        elif node.incarnation:
            text = f"{node.label} is back with an erased flash"
            model.add_event(now_ms, REBOOT, node.node_id, text)
        _note_restart(node, is_erased=True)
    elif node.epoch is not None:  # An earlier frame of the same incarnation has been accepted.
        if (message.epoch, message.seq) <= (node.epoch, node.seq):
            return False  # The frame is a duplicate, or a newer frame has overtaken it.
        if message.epoch != node.epoch:
            # A node that was unreachable or switched off gets an event for its return anyway.
            is_detail = node.unreachable or node.is_reported
            model.add_event(now_ms, REBOOT, node.node_id, f"{node.label} has restarted", is_detail)
            _note_restart(node, is_erased=False)
        else:
            # `count` numbers a node's frames modulo 256, so a jump shows how many were missed.
            expected_count = node.count + 1
            node.missed += (message.count - expected_count) % 256

    node.is_removed &= message.incarnation == node.incarnation
    node.incarnation = message.incarnation
    node.epoch = message.epoch
    node.seq = message.seq
    node.count = message.count
    return True


def _note_restart(node: NodeState, is_erased: bool) -> None:
    reset_telemetry(node)
    if not node.is_reported:
        reset_volatile(node)
        if is_erased:
            _reset_persistent(node)


def _reset_persistent(node: NodeState) -> None:
    """Clear the state that a node keeps on flash, after its flash was erased."""
    node.term = None
    node.vote = None
    node.log = None
    node.last_index = None
    node.durable_index = None


def _record_contact(model: Model, node: NodeState, now_ms: int) -> None:
    """Record that `node` is reachable, and add an event if it was not."""
    if node.unreachable:
        away_s = (now_ms - node.last_seen_ms) / 1000
        text = f"{node.label} is back after {away_s:.1f} s"
        if node.frames:  # Otherwise it was known only from a list of members.
            model.add_event(now_ms, BACK, node.node_id, text, node.was_link_down)
        node.unreachable = False
        node.was_link_down = False
        node.is_distant = False
    if model.silence_ms is None:  # No check for unreachable nodes is scheduled yet.
        model.silence_ms = now_ms + UNREACHABLE_MS


def _on_append(model: Model, node: NodeState, message: Message, now_ms: int) -> None:
    """Record what an AppendEntries reveals: its sender leads the term, and has these entries."""
    record_role(model, node, LEADER, now_ms)
    record_leader(model, node, message.term)
    node.leader = node.node_id
    node.vote = node.node_id  # A leader has voted for itself.
    end = message.prev_index + len(message.entries)
    terms = [entry_term for entry_term, _, _ in message.entries]
    _record_segment(node, ObservedLog.segment(message.prev_index, message.prev_term, terms))
    node.last_index = max(node.last_index or 0, end)
    node.durable_index = message.durable_index
    node.commit_index = message.commit_index

    record_commit(model, node, message.commit_index, now_ms)


def _record_segment(node: NodeState, segment: ObservedLog | None) -> None:
    """Record that the node's log contains `segment`."""
    assert segment is not None
    node.log = segment if node.log is None else node.log.with_segment(segment)


def _record_match(model: Model, node: NodeState, index: int, term: int) -> None:
    """Record that the node's log matches the leader's up to `index`, as of `term`."""
    leader = model.leader_of(term)
    if leader is None or leader.term != term or leader.log is None:
        return  # The log that the leader had in `term` is unknown.
    entry_term = leader.log.term_at(index)
    if entry_term is None:
        return  # This host has not observed the leader's entry at `index`.

    # Skip the merge if it would add nothing: `node.log` already has the entry at `index`, and
    # reaches at least as far back as `leader.log`.
    log = node.log
    is_already_known = (
        log is not None and log.first <= leader.log.first and log.term_at(index) == entry_term
    )
    if not is_already_known:
        _record_segment(node, leader.log.up_to(index))


def _record_log_end(model: Model, node: NodeState, message: Message) -> None:
    """Record the node's last entry. If the leader has it too, their logs match up to there."""
    index = message.last_index
    term = message.last_term
    node.last_index = index
    leader_id = model.leader()
    leader = None if leader_id is None else model.nodes[leader_id]
    if leader is not None and leader.log is not None and leader.log.term_at(index) == term:
        _record_segment(node, leader.log.up_to(index))

    if node.log is None:
        node.log = ObservedLog.segment(index, term)
    else:
        node.log = node.log.with_last_entry(index, term)


def _on_ack(model: Model, node: NodeState, message: Message, now_ms: int) -> None:
    """Record what an ack reveals: its sender is a follower, and how far it has got."""
    record_role(model, node, FOLLOWER, now_ms)
    node.leader = model.leaders.get(message.term)
    if message.flags & SUCCESS:
        model.acked_leader = after_ack(model.acked_leader, message, now_ms)
        if message.term == model.term and model.distant_leader(now_ms):
            node.leader = message.dst
        node.durable_index = message.index
        _record_match(model, node, message.index, message.term)
        node.last_index = max(message.index, node.log.last if node.log else 0)
    record_applied(model, node, message.applied_index, message.digest, now_ms)


def _record_heap(model: Model, node: NodeState, heap: int, now_ms: int) -> None:
    """Record a frame's `heap` field. Add a warning when the node becomes low on memory."""
    was_low = node.is_low_on_memory

    # The low byte is the free memory now, and the high byte is its minimum so far. Each holds the
    # number of KB plus 1, so that 0 can mean unknown.
    lowest, free = divmod(heap, 256)
    if free and lowest:
        node.free_kb = free - 1
        node.lowest_free_kb = lowest - 1
    else:
        node.free_kb = None
        node.lowest_free_kb = None

    if node.is_low_on_memory and not was_low:
        text = LOW_MEMORY % (node.label, node.lowest_free_kb)
        model.add_event(now_ms, FAILURE, node.node_id, text)


def _on_vote_request(model: Model, node: NodeState, message: Message, now_ms: int) -> None:
    """Record that `node` campaigns."""
    if message.flags & PRE_VOTE:
        # PreVote (thesis 9.6): the node has neither incremented its term nor voted yet.
        record_role(model, node, PRE_CANDIDATE, now_ms)
        node.leader = NOBODY
        return

    record_role(model, node, CANDIDATE, now_ms)
    node.vote = node.node_id
    node.leader = NOBODY
    _record_log_end(model, node, message)


def _on_vote(model: Model, node: NodeState, message: Message, now_ms: int) -> None:
    """Record for whom `node` has voted, if this VOTE grants a real vote."""
    if message.flags & PRE_VOTE:
        return
    if message.flags & GRANTED and message.dst < FIRST_CLIENT_ID:
        if node.vote != message.dst:
            note_vote(model, node, message.dst, now_ms)
            candidate = model.nodes.get(message.dst)
            if candidate is not None and candidate.term == message.term:
                candidate.granted += 1
        node.vote = message.dst
        record_role(model, node, FOLLOWER, now_ms)


def _record_members(model: Model, members: Sequence[Member], is_leaders: bool, now_ms: int) -> None:
    """Record which nodes are members and voters, from a configuration that a node has sent."""
    votes_by_member = {member: role == VOTER for member, _, role, _ in members if role != REMOVED}
    if not votes_by_member:
        return  # A new node does not know the members yet, and reports none.
    model.members = votes_by_member
    for node in model.nodes.values():
        if not node.is_reported:
            node.votes = votes_by_member.get(node.node_id, False)
    for member, incarnation, role, _ in members:
        node = model.nodes.get(member)
        if node and not node.is_reported and node.incarnation in (None, incarnation):
            if role == REMOVED and not node.is_removed:
                model.add_event(now_ms, NOTE, member, f"{node.label} is removed from the cluster")
            # A follower's list may be outdated, so only the leader's takes a removal back.
            node.is_removed = role == REMOVED or (node.is_removed and not is_leaders)


def _mark_distant_nodes(
    model: Model, leader: NodeState, table: dict[int, Neighbour], now_ms: int
) -> None:
    """Set `is_distant` on the nodes whose frames reach the leader, but not this host."""
    before, after = model.neighbours, NeighbourTable(leader.node_id, leader.epoch, now_ms, table)
    if before is None or not after.continues(before):
        model.neighbours = after
        return
    heard = heard_between(before, after)
    if heard is None:
        return  # The tables are too close in time, so the older one stays.
    model.neighbours = after
    model.heard_by_leader = heard

    for node in model.nodes.values():
        # A node is distant if the leader has received its frames since the previous table, but it
        # was unreachable from this host for that whole period.
        seen_ms = max(node.last_seen_ms, model.unverified_ms.get(node.node_id, node.last_seen_ms))
        was_unreachable = (
            node.unreachable and not node.is_reported and seen_ms + UNREACHABLE_MS <= before.at_ms
        )
        is_distant = was_unreachable and node.node_id in heard.nodes
        if is_distant and not node.is_distant:
            text = f"{node.label} reaches the leader, but is out of this host's range"
            model.add_event(now_ms, NOTE, node.node_id, text)
        node.is_distant = is_distant


def _record_app_status(model: Model, node: NodeState, status: AppStatus, now_ms: int) -> None:
    """Record a node's app status: the app's name, its error, and the progress of a transfer."""
    node.app_status = status
    node.app = status.name
    node.app_number = status.running_app
    app_error = with_blocking_advice(status.app_error, node.has_long_timeouts)
    is_transfer_under_way = now_ms - model.app_ms < PUSH_MS
    share = status.received_fraction(model.app_size) if is_transfer_under_way else None
    node.percent = None if share is None else int(100 * share)

    # If the same error occurs on several nodes, only the first one gets an event.
    if app_error and app_error not in [other.app_error for other in model.nodes.values()]:
        text = f"{node.label}: {app_error}"
        model.add_event(now_ms, FAILURE, node.node_id, text)
    node.app_error = app_error


def _on_status(model: Model, node: NodeState, message: Message, received: ReceivedFrame) -> None:
    """Record the state that a node reports about itself in a STATUS frame."""
    if message.role < len(ROLE_NAMES):  # An unknown role is ignored.
        record_role(model, node, message.role, received.at_ms)
    node.leader = message.leader
    node.vote = message.vote
    _record_log_end(model, node, message)
    node.durable_index = message.durable_index
    node.commit_index = message.commit_index
    if model.distant_leader(received.at_ms):
        # No AppendEntries arrives that would tell what is committed.
        record_commit(model, node, message.commit_index, received.at_ms)
    record_applied(
        model, node, message.applied_index, message.digest, received.at_ms, received.store
    )


def _record_status_part(model: Model, node: NodeState, message: Message, now_ms: int) -> None:
    """Record the data of a STATUS frame."""
    # Decoding fails if the data spans several frames, because this frame has only one chunk.
    with suppress(ValueError):
        if message.part == WEAR:
            node.wear = decode_wear(message.data)
        elif message.part == MEMBERS and message.term == model.term:
            _record_members(model, decode(message.data).members, node.role == LEADER, now_ms)
        elif message.part == NEIGHBOURS and node.role == LEADER and not message.offset:
            _mark_distant_nodes(model, node, decode_neighbours(message.data), now_ms)
        elif message.part == APP_STATUS:
            _record_app_status(model, node, AppStatus.read(message.data), now_ms)
