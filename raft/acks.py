"""Who acknowledges an AppendEntries, and when (docs/protocol.md, acks in turn, overhearing).

Each ack costs the channel as much as the frame that it answers. So the leader names in each frame
the nodes that are to answer, and they answer one after the other:

    an idle voter          every fourth heartbeat
    a learner              every eighth, as there may be many
    a frame with entries,  as many voters as make a majority with the leader
    or that a read needs
    everybody              if that was not enough, or if too few were heard recently

Acks are broadcast, so all nodes hear them. A follower that holds the leader's entries of this
term, and hears that a majority has them on flash, knows without another frame that they are
committed.
"""

from raftnow.raft.membership import MEMBERS_MAX
from raftnow.raft.message import ACK, FOLLOWER, LEASE_GRANTED, NOBODY, SUCCESS, VOTE, VOTER, const

TYPE_CHECKING = False
if TYPE_CHECKING:
    from raftnow.raft.core import Raft
    from raftnow.raft.message import Message
    from raftnow.raft.replication import Progress
    from raftnow.raft.state import RaftState

_BEATS = const(4)  # heartbeats from one ack of an idle voter to its next
_FRESH_BEATS = const(3)  # heartbeats within which a majority should answer: as long as a lease
_GUARD_SLOTS = const(6)  # until the last ack that was asked for is heard and handled
_NOT_REQUESTED = const(2)  # order of answers: voters (0), learners (1), nodes that were not asked


# The leader asks.


class AckSchedule:
    """Whose turn it is to answer the leader.

    Invariant, on a leader: `members` holds the same objects as `raft.followers`.
    """

    def __init__(self) -> None:
        self.beat = 0
        self.beat_at_ms = 0
        self.next_slot = 0
        self.members: list[tuple[int, Progress]] = []  # each with its slot in the configuration
        self.all_mask = 0  # bits of all their slots
        self.confirm_seq = 0  # a majority is to answer an AppendEntries newer than this one

    def begin(self, raft: "RaftState") -> None:
        """We lead from now on. No AppendEntries of this term has left yet."""
        self.confirm_seq = raft.append_seq

    def update_members(self, raft: "RaftState") -> None:
        """The leader has other followers, or a new configuration."""
        self.all_mask = 0
        self.members = []
        for slot, peer in enumerate(raft.configuration.identities):
            if peer in raft.followers:
                self.all_mask |= 1 << slot
                self.members.append((slot, raft.followers[peer]))


def request_confirmation(raft: "Raft") -> None:
    """A read waits for proof that we still lead: the next AppendEntries asks a majority. It leaves
    at once, or `slot_ms` after the one before, so that several reads share it."""
    raft.ack_schedule.confirm_seq = max(raft.ack_schedule.confirm_seq, raft.append_seq)
    if not is_confirmed(raft, raft.append_seq):  # as it is for the only voter
        due_ms = (raft.sent_at_ms(raft.append_seq) or 0) + raft.settings.slot_ms
        raft.schedule_send(max(0, min(due_ms, raft.heartbeat_at_ms) - raft.now_ms))


def is_confirmed(raft: "Raft", seq: int) -> bool:
    """True if a majority of the voters has answered AppendEntries newer than `seq`."""
    return majority_has(raft, "acked_seq", seq)


def majority_is_in_sync(raft: "Raft") -> bool:
    """True if a majority of the voters lacks nothing that was broadcast."""
    behind = 0
    for peer in raft.configuration.voters:
        behind += peer != raft.identity and raft.followers[peer].is_behind()
    return len(raft.configuration.voters) - behind >= raft.configuration.majority


def majority_has(raft: "Raft", what: str, above: int) -> bool:
    """True if a majority of the voters, leader included, have `what` (of their Progress) above."""
    found = 0
    for peer in raft.configuration.voters:
        if peer == raft.identity or getattr(raft.followers[peer], what) > above:
            found += 1
    return found >= raft.configuration.majority


def choose_ack_mask(raft: "Raft", last_index: int, is_new: bool) -> int:
    """Bits, by slot in the configuration, for an AppendEntries up to `last_index`; `is_new`: with
    entries that were not sent before."""
    schedule = raft.ack_schedule
    mask = 0
    if raft.now_ms >= schedule.beat_at_ms:
        schedule.beat_at_ms = raft.now_ms + raft.settings.heartbeat_ms
        schedule.beat += 1
        for slot, follower in schedule.members:
            votes = raft.configuration.identities[slot] in raft.configuration.voters
            beats = _BEATS if votes else 2 * _BEATS
            if (slot - schedule.beat) % beats == 0 or _is_ack_overdue(raft, follower):
                mask |= 1 << slot
        since_ms = raft.now_ms - _FRESH_BEATS * raft.settings.heartbeat_ms - raft.settings.slot_ms
        if not majority_has(raft, "last_contact_ms", since_ms):
            mask = schedule.all_mask
    if is_new or not is_confirmed(raft, schedule.confirm_seq):
        mask = _add_voters_for_quorum(raft, mask)
    for slot, follower in schedule.members:
        # A majority was asked before, and too few acks have come.
        is_missed = not is_new and raft.commit_index < last_index > follower.match_index
        if is_missed or raft.configuration.identities[slot] == raft.transfer_to:
            mask |= 1 << slot
        if mask >> slot & 1:
            follower.request_ack(raft.now_ms)
    return mask


def _is_ack_overdue(raft: "Raft", follower: "Progress") -> bool:
    """True if the frame that asked for its ack, or the ack itself, seems to be lost."""
    waited_ms = raft.now_ms - follower.ack_requested_ms
    return follower.is_ack_pending and waited_ms >= raft.settings.heartbeat_ms // 2


def _add_voters_for_quorum(raft: "Raft", mask: int) -> int:
    """Add voters to `mask`, in turn, until they are a majority with the leader. Add all voters if
    too few have answered when they were last asked."""
    schedule = raft.ack_schedule
    voters = raft.configuration.voters
    missing = raft.configuration.majority - (raft.identity in voters)
    available = []
    all_voters = mask
    for slot, follower in schedule.members:
        if raft.configuration.identities[slot] not in voters:
            continue
        all_voters |= 1 << slot
        if _is_ack_overdue(raft, follower):
            continue
        if mask >> slot & 1:
            missing -= 1
        else:
            available.append(slot)
    if missing > len(available):
        return all_voters
    available.sort(key=lambda slot: (slot - schedule.next_slot) % len(raft.configuration.members))
    for slot in available[: max(missing, 0)]:
        mask |= 1 << slot
        schedule.next_slot = slot + 1
    return mask


# The others answer.


class AckState:
    """What a follower has heard in this term, and the ack that it owes.

    Invariants:

    - All but `last_leader` belongs to the current term.
    - `matched_index <= log.last_index`. It falls only when the log is truncated or replaced.
    - The values in `acks` are lower bounds, so they may be forgotten. They may exceed
      `log.last_index`.
    - Each node in `acked_by` has acked the frame (`epoch`, `seq`), up to `matched_index` at least,
      and has granted the lease.
    """

    def __init__(self) -> None:
        # Identity -> up to here its log is on flash, and equal to the leader's.
        self.acks: dict[int, int] = {}
        self.leader = self.last_leader = NOBODY  # identities, of this term and of an earlier one
        self.reset()

    def reset(self) -> None:
        """Another term begins: forget all that was heard before."""
        self.acks.clear()
        self.last_leader = self.leader or self.last_leader
        self.leader = NOBODY
        self.matched_index = 0  # up to here our log is equal to the leader's
        self.leader_commit = 0
        # Our next ack names the newest AppendEntries, by its epoch and sequence.
        self.epoch = self.seq = 0
        self.grants_lease = False  # whether we have given the promise that it asks for
        self.acked_by = 0  # bits of the nodes that have also answered it
        self.cancel_reply()

    def invalidate_from(self, index: int) -> None:
        """Our log has changed from `index` on."""
        self.matched_index = min(self.matched_index, index - 1)

    def cancel_reply(self) -> None:
        """We owe no answer."""
        self.due_ms: int | None = None  # when our answer leaves; None: none is planned
        self.wait_ms: int | None = None  # its delay after our write; None: that has begun already
        self.is_requested = False
        # Unasked, we answer only if the leader may not know this is committed.
        self.pending_index = 0
        self.gap_index: int | None = None  # we lack entries after this one; None: the logs agree
        self.gap_term = 0
        # If the answer is a vote: the candidate's id and incarnation, and the flags to send.
        self.vote: tuple[int, int, int] | None = None


def note_append(raft: "Raft", message: "Message") -> None:
    """An AppendEntries of this term's leader has come: our next ack names it."""
    ack_state = raft.ack_state
    is_same_epoch = message.sender == ack_state.leader and message.epoch == ack_state.epoch
    if is_same_epoch and message.seq < ack_state.seq:
        return  # a late copy
    ack_state.leader = message.sender
    ack_state.epoch = message.epoch
    ack_state.seq = message.seq
    ack_state.grants_lease = message.lease_grant_ms <= raft.settings.lease_grant_ms
    ack_state.acked_by = 0


def accept_append(raft: "Raft", message: "Message", index: int, is_new: bool) -> None:
    """Our log is equal to the leader's up to `index`; `is_new`: this frame brought some of it."""
    ack_state = raft.ack_state
    if index > ack_state.matched_index:
        ack_state.matched_index = index
        ack_state.acked_by = 0  # earlier answers may not have included this much
    ack_state.acks[ack_state.leader] = max(
        ack_state.acks.get(ack_state.leader, 0), message.durable_index
    )
    ack_state.leader_commit = max(ack_state.leader_commit, message.commit_index)
    ack_state.gap_index = None
    advance_commit(raft)
    if _is_requested(raft, message):
        _schedule_ack(raft, message, True)
    elif (
        is_new
        and message.ack_mask
        and ack_state.due_ms is None
        and raft.identity in raft.configuration.voters  # only their acks commit entries
    ):
        ack_state.pending_index = ack_state.matched_index
        _schedule_ack(raft, message, False)


def report_gap(raft: "Raft", message: "Message", index: int, term: int) -> None:
    """We lack the entry before those in `message`; the logs may agree up to `index` of `term`."""
    ack_state = raft.ack_state
    if ack_state.gap_index is None or index < ack_state.gap_index:
        # A retransmission may take several frames, of which the last one asks. Name the lowest gap.
        ack_state.gap_index = index
        ack_state.gap_term = term
    _schedule_ack(raft, message, True)


def _is_requested(raft: "Raft", message: "Message") -> bool:
    slot = raft.configuration.slot(raft.identity)
    if slot is None:
        # We are not in the configuration that we know: answer now and then, so that the leader
        # notices.
        return message.count % 8 == raft.id % 8
    return message.ack_mask >> slot & 1 > 0


def _schedule_ack(raft: "Raft", message: "Message", is_requested: bool) -> None:
    """Answer one after the other, voters first; with each frame, another node begins. A node that
    was not asked waits until all others have answered."""
    ack_state = raft.ack_state
    members = raft.configuration.members
    count = len(members)
    positions = []
    for at in range(count):
        _, _, role, _ = members[at]
        rank = role != VOTER if message.ack_mask >> at & 1 else _NOT_REQUESTED
        positions.append(rank * count + (at - message.count) % count)
    slot = raft.configuration.slot(raft.identity)
    mine = _NOT_REQUESTED * count if slot is None else positions[slot]
    slot_ms = raft.settings.slot_ms
    wait_ms = slot_ms * sum([other < mine for other in positions])
    if mine >= _NOT_REQUESTED * count:
        wait_ms += _GUARD_SLOTS * slot_ms
    if is_requested and not ack_state.is_requested:
        ack_state.due_ms = None  # forget when we would have answered unasked
    ack_state.wait_ms = wait_ms if ack_state.wait_ms is None else min(wait_ms, ack_state.wait_ms)
    ack_state.is_requested = ack_state.is_requested or is_requested
    if not ack_state.wait_ms:
        reply_if_due(raft)


def reply_if_due(raft: "Raft") -> None:
    """Send the ack that we owe, if it is time and the leader needs it."""
    ack_state = raft.ack_state
    if ack_state.wait_ms is not None and not (ack_state.wait_ms and raft.unsaved):
        due_ms = raft.now_ms + ack_state.wait_ms
        ack_state.due_ms = due_ms if ack_state.due_ms is None else min(due_ms, ack_state.due_ms)
        ack_state.wait_ms = None
    if ack_state.due_ms is None or raft.now_ms < ack_state.due_ms:
        return
    if ack_state.vote is not None:
        candidate, incarnation, flags = ack_state.vote
        answer = raft.outbox.add(VOTE, candidate, raft.term)
        answer.dst_incarnation = incarnation
        answer.flags = flags
        ack_state.cancel_reply()
        return
    if not ack_state.is_requested and _leader_knows(raft, ack_state.pending_index):
        if ack_state.pending_index < ack_state.matched_index:
            ack_state.pending_index = ack_state.matched_index
            slots = _GUARD_SLOTS + raft.configuration.majority
            ack_state.due_ms = raft.now_ms + slots * raft.settings.slot_ms
        else:
            ack_state.cancel_reply()
        return
    answer = raft.outbox.add(ACK, raft.leader, raft.term)
    answer.dst_epoch = ack_state.epoch
    answer.acked_seq = ack_state.seq
    answer.flags = LEASE_GRANTED if ack_state.grants_lease else 0
    answer.overheard = 0
    if ack_state.gap_index is None:
        answer.flags |= SUCCESS
        answer.index = ack_state.matched_index
        answer.entry_term = 0
        answer.overheard = ack_state.acked_by
    else:
        answer.index = ack_state.gap_index
        answer.entry_term = ack_state.gap_term
    ack_state.cancel_reply()


def schedule_vote(raft: "Raft", request: "Message", flags: int) -> None:
    """Answer a request for votes, one voter after the other, as votes sent together would collide.
    The lost leader is left out. Whoever hears the next leader first does not vote any more."""
    ack_state = raft.ack_state
    voters = raft.configuration.voters
    position = 0
    for slot in range(request.count, request.count + len(voters)):
        peer = voters[slot % len(voters)]
        if peer == raft.identity:
            break
        position += peer != request.sender and peer != (ack_state.leader or ack_state.last_leader)
    ack_state.cancel_reply()
    ack_state.vote = (request.src, request.incarnation, flags)
    ack_state.wait_ms = position * raft.settings.slot_ms


def _leader_knows(raft: "Raft", index: int) -> bool:
    """True if the leader knows that `index` is committed, or can tell by the others' acks."""
    ack_state = raft.ack_state
    count = sum([ack_state.acks.get(peer, 0) >= index for peer in raft.configuration.voters])
    return ack_state.leader_commit >= index or count >= raft.configuration.majority


def on_ack(raft: "Raft", message: "Message") -> None:
    """Another node acknowledges entries to this term's leader: count that, too."""
    if message.term != raft.term or not message.flags & SUCCESS:
        return
    ack_state = raft.ack_state
    if len(ack_state.acks) > MEMBERS_MAX:
        ack_state.acks.clear()  # some are of former members; the leader tells us what is committed
    ack_state.acks[message.sender] = max(ack_state.acks.get(message.sender, 0), message.index)
    advance_commit(raft)
    if message.acked_seq == ack_state.seq and message.flags & LEASE_GRANTED:
        # The leader reads the bits by its own configuration.
        if message.index >= ack_state.matched_index >= raft.configuration_index:
            slot = raft.configuration.slot(message.sender)
            assert slot is not None  # `Raft.step` passes on only the answers of members
            ack_state.acked_by |= 1 << slot


def advance_commit(raft: "Raft") -> None:
    """Commit what a majority of the voters has on flash, as far as our log is equal to the
    leader's; the proof is in docs/protocol.md, acks in turn, and overheard.

    Our own log counts after our write, the leader's as far as it says, the others' by their acks of
    this term; learners never count.
    """
    ack_state = raft.ack_state
    limit = ack_state.matched_index
    if raft.role != FOLLOWER or limit <= raft.commit_index:
        return
    if raft.configuration_index > limit:
        return
    raft.commit_if_majority(lambda peer: ack_state.acks.get(peer, 0), limit)
