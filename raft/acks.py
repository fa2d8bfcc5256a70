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
from raftnow.raft.message import ACK, FOLLOWER, NOBODY, PROMISED, SUCCESS, VOTE, VOTER, const

TYPE_CHECKING = False
if TYPE_CHECKING:
    from raftnow.raft.core import Raft
    from raftnow.raft.message import Message
    from raftnow.raft.replication import Follower
    from raftnow.raft.state import State

_BEATS = const(4)  # heartbeats from one ack of an idle voter to its next
_FRESH_BEATS = const(3)  # heartbeats within which a majority should answer: as long as a lease
_GUARD_SLOTS = const(6)  # until the last ack that was asked for is heard and handled
_NOT_ASKED = const(2)  # order of answers: voters (0), learners (1), nodes that were not asked


# The leader asks.


class Turns:
    """Whose turn it is to answer the leader.

    Invariant, on a leader: `members` holds the same objects as `raft.followers`.
    """

    def __init__(self) -> None:
        self.beat = 0
        self.beat_at_ms = 0
        self.next_place = 0
        self.members: list[tuple[int, Follower]] = []  # each with its place in the configuration
        self.everybody = 0  # bits of all their places
        self.confirm_seq = 0  # a majority is to answer an AppendEntries newer than this one

    def begin(self, raft: "State") -> None:
        """We lead from now on. No AppendEntries of this term has left yet."""
        self.confirm_seq = raft.append_seq

    def note_members(self, raft: "State") -> None:
        """The leader has other followers, or a new configuration."""
        self.everybody = 0
        self.members = []
        for place, who in enumerate(raft.configuration.identities):
            if who in raft.followers:
                self.everybody |= 1 << place
                self.members.append((place, raft.followers[who]))


def want_confirmation(raft: "Raft") -> None:
    """A read waits for proof that we still lead: the next AppendEntries asks a majority. It leaves
    at once, or `slot_ms` after the one before, so that several reads share it."""
    raft.turns.confirm_seq = max(raft.turns.confirm_seq, raft.append_seq)
    if not is_confirmed(raft, raft.append_seq):  # as it is for the only voter
        due_ms = (raft.sent_at_ms(raft.append_seq) or 0) + raft.settings.slot_ms
        raft.send_in(max(0, min(due_ms, raft.heartbeat_at_ms) - raft.now_ms))


def is_confirmed(raft: "Raft", seq: int) -> bool:
    """True if a majority of the voters has answered AppendEntries newer than `seq`."""
    return majority_has(raft, "heard_seq", seq)


def majority_follows(raft: "Raft") -> bool:
    """True if a majority of the voters lacks nothing that was broadcast."""
    behind = 0
    for who in raft.configuration.voters:
        behind += who != raft.identity and raft.followers[who].is_behind()
    return len(raft.configuration.voters) - behind >= raft.configuration.majority


def majority_has(raft: "Raft", what: str, above: int) -> bool:
    """True if a majority of the voters, leader included, have `what` (of their Follower) above."""
    found = 0
    for who in raft.configuration.voters:
        if who == raft.identity or getattr(raft.followers[who], what) > above:
            found += 1
    return found >= raft.configuration.majority


def whom_to_ask(raft: "Raft", last_index: int, is_new: bool) -> int:
    """Bits, by place in the configuration, for an AppendEntries up to `last_index`; `is_new`: with
    entries that were not sent before."""
    turns = raft.turns
    asked = 0
    if raft.now_ms >= turns.beat_at_ms:
        turns.beat_at_ms = raft.now_ms + raft.settings.heartbeat_ms
        turns.beat += 1
        for place, follower in turns.members:
            votes = raft.configuration.identities[place] in raft.configuration.voters
            beats = _BEATS if votes else 2 * _BEATS
            if (place - turns.beat) % beats == 0 or _is_lost(raft, follower):
                asked |= 1 << place
        since_ms = raft.now_ms - _FRESH_BEATS * raft.settings.heartbeat_ms - raft.settings.slot_ms
        if not majority_has(raft, "heard_ms", since_ms):
            asked = turns.everybody
    if is_new or not is_confirmed(raft, turns.confirm_seq):
        asked = _fill_up(raft, asked)
    for place, follower in turns.members:
        # A majority was asked before, and too few acks have come.
        is_missed = not is_new and raft.commit_index < last_index > follower.match_index
        if is_missed or raft.configuration.identities[place] == raft.transfer_to:
            asked |= 1 << place
        if asked >> place & 1:
            follower.ask(raft.now_ms)
    return asked


def _is_lost(raft: "Raft", follower: "Follower") -> bool:
    """True if the frame that asked for its ack, or the ack itself, seems to be lost."""
    return follower.owes and raft.now_ms - follower.asked_ms >= raft.settings.heartbeat_ms // 2


def _fill_up(raft: "Raft", asked: int) -> int:
    """Add voters to `asked`, in turn, until they are a majority with the leader. Add all voters if
    too few have answered when they were last asked."""
    turns = raft.turns
    voters = raft.configuration.voters
    missing = raft.configuration.majority - (raft.identity in voters)
    able = []
    all_voters = asked
    for place, follower in turns.members:
        if raft.configuration.identities[place] not in voters:
            continue
        all_voters |= 1 << place
        if _is_lost(raft, follower):
            continue
        if asked >> place & 1:
            missing -= 1
        else:
            able.append(place)
    if missing > len(able):
        return all_voters
    able.sort(key=lambda place: (place - turns.next_place) % len(raft.configuration.members))
    for place in able[: max(missing, 0)]:
        asked |= 1 << place
        turns.next_place = place + 1
    return asked


# The others answer.


class Heard:
    """What a follower has heard in this term, and the ack that it owes.

    Invariants:

    - All but `last_leader` belongs to the current term.
    - `agreed_index <= log.last_index`. It falls only when the log is truncated or replaced.
    - The values in `acks` are lower bounds, so they may be forgotten. They may exceed
      `log.last_index`.
    - Each node in `answered` has acked the frame (`epoch`, `seq`), up to `agreed_index` at least,
      and has granted the lease.
    """

    def __init__(self) -> None:
        # Identity -> up to here its log is on flash, and equal to the leader's.
        self.acks: dict[int, int] = {}
        self.leader = self.last_leader = NOBODY  # identities, of this term and of an earlier one
        self.forget()

    def forget(self) -> None:
        """Another term begins: forget all that was heard before."""
        self.acks.clear()
        self.last_leader = self.leader or self.last_leader
        self.leader = NOBODY
        self.agreed_index = 0  # up to here our log is equal to the leader's
        self.leader_commit = 0
        # Our next ack names the newest AppendEntries, by its epoch and sequence.
        self.epoch = self.seq = 0
        self.promised = False  # whether we have given the promise that it asks for
        self.answered = 0  # bits of the nodes that have also answered it
        self.drop_ack()

    def differ_from(self, index: int) -> None:
        """Our log has changed from `index` on."""
        self.agreed_index = min(self.agreed_index, index - 1)

    def drop_ack(self) -> None:
        """We owe no answer."""
        self.due_ms: int | None = None  # when our answer leaves; None: none is planned
        self.wait_ms: int | None = None  # its delay after our write; None: that has begun already
        self.is_asked = False
        self.owed_index = 0  # unasked, we answer only if the leader may not know this is committed
        self.gap_index: int | None = None  # we lack entries after this one; None: the logs agree
        self.gap_term = 0
        # If the answer is a vote: the candidate's id and incarnation, and the flags to send.
        self.vote: tuple[int, int, int] | None = None


def note_append(raft: "Raft", message: "Message") -> None:
    """An AppendEntries of this term's leader has come: our next ack names it."""
    heard = raft.heard
    if message.sender == heard.leader and message.epoch == heard.epoch and message.seq < heard.seq:
        return  # a late copy
    heard.leader = message.sender
    heard.epoch = message.epoch
    heard.seq = message.seq
    heard.promised = message.promise_ms <= raft.settings.promise_ms
    heard.answered = 0


def agree(raft: "Raft", message: "Message", index: int, is_new: bool) -> None:
    """Our log is equal to the leader's up to `index`; `is_new`: this frame brought some of it."""
    heard = raft.heard
    if index > heard.agreed_index:
        heard.agreed_index = index
        heard.answered = 0  # earlier answers may not have included this much
    heard.acks[heard.leader] = max(heard.acks.get(heard.leader, 0), message.durable_index)
    heard.leader_commit = max(heard.leader_commit, message.commit_index)
    heard.gap_index = None
    advance_commit(raft)
    if _is_asked(raft, message):
        _answer_in_turn(raft, message, True)
    elif (
        is_new
        and message.asked
        and heard.due_ms is None
        and raft.identity in raft.configuration.voters  # only their acks commit entries
    ):
        heard.owed_index = heard.agreed_index
        _answer_in_turn(raft, message, False)


def report_gap(raft: "Raft", message: "Message", index: int, term: int) -> None:
    """We lack the entry before those in `message`; the logs may agree up to `index` of `term`."""
    heard = raft.heard
    if heard.gap_index is None or index < heard.gap_index:
        # A repair may take several frames, of which the last one asks. Name the lowest gap.
        heard.gap_index = index
        heard.gap_term = term
    _answer_in_turn(raft, message, True)


def _is_asked(raft: "Raft", message: "Message") -> bool:
    place = raft.configuration.place(raft.identity)
    if place is None:
        # We are not in the configuration that we know: answer now and then, so that the leader
        # notices.
        return message.count % 8 == raft.me % 8
    return message.asked >> place & 1 > 0


def _answer_in_turn(raft: "Raft", message: "Message", is_asked: bool) -> None:
    """Answer one after the other, voters first; with each frame, another node begins. A node that
    was not asked waits until all others have answered."""
    heard = raft.heard
    members = raft.configuration.members
    count = len(members)
    turns = []
    for at in range(count):
        _, _, role, _ = members[at]
        rank = role != VOTER if message.asked >> at & 1 else _NOT_ASKED
        turns.append(rank * count + (at - message.count) % count)
    place = raft.configuration.place(raft.identity)
    mine = _NOT_ASKED * count if place is None else turns[place]
    slot_ms = raft.settings.slot_ms
    wait_ms = slot_ms * sum([turn < mine for turn in turns])
    if mine >= _NOT_ASKED * count:
        wait_ms += _GUARD_SLOTS * slot_ms
    if is_asked and not heard.is_asked:
        heard.due_ms = None  # forget when we would have answered unasked
    heard.wait_ms = wait_ms if heard.wait_ms is None else min(wait_ms, heard.wait_ms)
    heard.is_asked = heard.is_asked or is_asked
    if not heard.wait_ms:
        answer_if_due(raft)


def answer_if_due(raft: "Raft") -> None:
    """Send the ack that we owe, if it is time and the leader needs it."""
    heard = raft.heard
    if heard.wait_ms is not None and not (heard.wait_ms and raft.unsaved):
        due_ms = raft.now_ms + heard.wait_ms
        heard.due_ms = due_ms if heard.due_ms is None else min(due_ms, heard.due_ms)
        heard.wait_ms = None
    if heard.due_ms is None or raft.now_ms < heard.due_ms:
        return
    if heard.vote is not None:
        candidate, incarnation, flags = heard.vote
        answer = raft.outbox.add(VOTE, candidate, raft.term)
        answer.dst_incarnation = incarnation
        answer.flags = flags
        heard.drop_ack()
        return
    if not heard.is_asked and _leader_knows(raft, heard.owed_index):
        if heard.owed_index < heard.agreed_index:
            heard.owed_index = heard.agreed_index
            slots = _GUARD_SLOTS + raft.configuration.majority
            heard.due_ms = raft.now_ms + slots * raft.settings.slot_ms
        else:
            heard.drop_ack()
        return
    answer = raft.outbox.add(ACK, raft.leader, raft.term)
    answer.heard_epoch = heard.epoch
    answer.heard_seq = heard.seq
    answer.flags = PROMISED if heard.promised else 0
    answer.overheard = 0
    if heard.gap_index is None:
        answer.flags |= SUCCESS
        answer.index = heard.agreed_index
        answer.entry_term = 0
        answer.overheard = heard.answered
    else:
        answer.index = heard.gap_index
        answer.entry_term = heard.gap_term
    heard.drop_ack()


def vote_in_turn(raft: "Raft", request: "Message", flags: int) -> None:
    """Answer a request for votes, one voter after the other, as votes sent together would collide.
    The lost leader is left out. Whoever hears the next leader first does not vote any more."""
    heard = raft.heard
    voters = raft.configuration.voters
    turn = 0
    for place in range(request.count, request.count + len(voters)):
        who = voters[place % len(voters)]
        if who == raft.identity:
            break
        turn += who != request.sender and who != (heard.leader or heard.last_leader)
    heard.drop_ack()
    heard.vote = (request.src, request.incarnation, flags)
    heard.wait_ms = turn * raft.settings.slot_ms


def _leader_knows(raft: "Raft", index: int) -> bool:
    """True if the leader knows that `index` is committed, or can tell by the others' acks."""
    heard = raft.heard
    count = sum([heard.acks.get(who, 0) >= index for who in raft.configuration.voters])
    return heard.leader_commit >= index or count >= raft.configuration.majority


def on_ack(raft: "Raft", message: "Message") -> None:
    """Another node acknowledges entries to this term's leader: count that, too."""
    if message.term != raft.term or not message.flags & SUCCESS:
        return
    heard = raft.heard
    if len(heard.acks) > MEMBERS_MAX:
        heard.acks.clear()  # some are of former members; the leader tells us what is committed
    heard.acks[message.sender] = max(heard.acks.get(message.sender, 0), message.index)
    advance_commit(raft)
    if message.heard_seq == heard.seq and message.flags & PROMISED:
        # The leader reads the bits by its own configuration.
        if message.index >= heard.agreed_index >= raft.configuration_index:
            place = raft.configuration.place(message.sender)
            assert place is not None  # `Raft.step` passes on only the answers of members
            heard.answered |= 1 << place


def advance_commit(raft: "Raft") -> None:
    """Commit what a majority of the voters has on flash, as far as our log is equal to the
    leader's; the proof is in docs/protocol.md, acks in turn, and overheard.

    Our own log counts after our write, the leader's as far as it says, the others' by their acks of
    this term; learners never count.
    """
    heard = raft.heard
    limit = heard.agreed_index
    if raft.role != FOLLOWER or limit <= raft.commit_index:
        return
    if raft.configuration_index > limit:
        return
    raft.commit_if_majority(lambda who: heard.acks.get(who, 0), limit)
