"""The leader's side of acks: what each follower has acked, and which followers must ack next.

An ack uses as much airtime as the frame that it answers. So each AppendEntries carries an ack mask
that selects the nodes that must reply (docs/design/protocol.md, "Acks in turn, and overheard"):

    idle voter                  acks every fourth heartbeat
    learner                     acks every eighth heartbeat, because there may be many learners
    new entries, pending read   just enough voters ack to form a majority with the leader
    leader lease                such a majority acks within any two heartbeats
    fallback                    all voters ack if entries stay uncommitted, or if too few answer
"""

from raftnow.raft.membership import bit_count
from raftnow.raft.message import LEASE_GRANTED, NOBODY, const

TYPE_CHECKING = False
if TYPE_CHECKING:
    from raftnow.raft.core import Raft
    from raftnow.raft.message import Message
    from raftnow.raft.state import RaftState

_BEATS_PER_ACK = const(4)  # heartbeats between two acks of an idle voter
_SNAPSHOT_PAUSE_MAX_MS = const(60_000)


class Progress:
    """The leader's view of one follower (Figure 2, volatile state on leaders).

    It exists for one term, and only while that identity is a member. Invariants:

    - `match_index <= log.last_index`. It decreases only when the follower reports that it has lost
      entries (`raft.catch_up`). It never loses entries of the current term.
    - `catch_up_index <= sent_index`. The follower is behind while `match_index < catch_up_index`.
    - `acked_seq`, `matched_seq` and `last_contact_ms` never decrease.
    - `last_contact_ms <= now_ms`.
    - `acked_seq` is 0 until the first ack. Until then `grants_lease` is False, and
      `last_contact_ms` is the creation time, which is no evidence of contact.
    """

    # No new snapshot is packed for this follower before `_snapshot_at_ms`. These defaults are on
    # the class, where they use no memory per instance.
    _snapshot_at_ms = 0
    _snapshot_pause_ms = 0
    # How long the follower had already been silent under earlier leaders (raft.member_timers).
    inherited_silence_ms = 0

    def __init__(self, now_ms: int) -> None:
        self.match_index = 0  # The follower's log is durable and matches ours up to this index.
        # The `seq` of the newest AppendEntries that the follower has accepted.
        self.matched_seq = 0
        # The `seq` of the newest AppendEntries that the follower has answered.
        self.acked_seq = 0
        # When we sent the AppendEntries with `acked_seq`.
        self.last_contact_ms = now_ms
        self.last_ack_ms = now_ms
        # When the last direct (not relayed) ack arrived.
        self.last_direct_ms = now_ms
        # When we last found that its direct acks had stopped (`member_timers.send_report`).
        self.last_far_ms = now_ms
        # False if the follower reports too few voters in its range.
        self.is_electable = True
        # The follower's own `may_vote`. None until the first ack arrives.
        self.may_vote: bool | None = None
        # Whether the follower's newest ack granted the lease.
        self.grants_lease = False
        # True while a requested ack has not arrived.
        self.is_ack_pending = True
        # When we first asked for the pending ack.
        self.ack_requested_ms = 0
        # When the follower caught up, or None while it lags. It counts as caught up if it lags by
        # at most a quarter of `settings.window`.
        self.caught_up_ms: int | None = None
        # The leader retransmits again only after the follower has answered a frame with a higher
        # `seq` than `retransmit_seq`.
        self.retransmit_seq = 0
        # The follower needs retransmissions until its `match_index` reaches `catch_up_index`.
        self.catch_up_index = 0

    def is_behind(self) -> bool:
        """Return True if the follower is known to lack entries that were already broadcast."""
        return self.match_index < self.catch_up_index

    def inherit_silence(self, duration_ms: int) -> None:
        """Record that the follower was silent for `duration_ms` under earlier leaders."""
        self.inherited_silence_ms = duration_ms

    def inherit_caught_up(self, since_ms: int) -> None:
        """Record that the follower has been caught up since `since_ms`, under earlier leaders."""
        self.caught_up_ms = since_ms

    def try_snapshot(self, raft: "Raft") -> bool:
        """Return True if a new snapshot may be packed for this follower now, and note the attempt.

        Each attempt writes to the flash of both nodes, and may fail for the same reason again. So
        the pause between attempts doubles, until the follower has installed a snapshot.
        """
        if raft.now_ms < self._snapshot_at_ms:
            return False
        pause_ms = 2 * self._snapshot_pause_ms + raft.settings.heartbeat_ms
        self._snapshot_pause_ms = min(pause_ms, _SNAPSHOT_PAUSE_MAX_MS)
        self._snapshot_at_ms = raft.now_ms + self._snapshot_pause_ms
        return True

    def note_installed(self, index: int) -> None:
        """Record that the follower has installed the snapshot that ends at `index`."""
        self.match_index = max(self.match_index, index)
        # The attempt has succeeded, so reset the backoff of `try_snapshot`.
        self._snapshot_at_ms = 0
        self._snapshot_pause_ms = 0

    def request_ack(self, now_ms: int) -> None:
        """Record that the AppendEntries being sent now requests an ack from this follower."""
        if not self.is_ack_pending:
            self.is_ack_pending = True
            self.ack_requested_ms = now_ms

    def note_contact(self, raft: "Raft", message: "Message") -> None:
        """Update the last contact from an ack. Ignore acks of frames up to `acked_seq`."""
        if message.dst_epoch != raft.epoch or message.acked_seq <= self.acked_seq:
            return
        if raft.now_ms - self.last_contact_ms > raft.settings.absent_ms:
            # The follower was absent, so restart the measurement of how long it has been caught up.
            self.caught_up_ms = None
        self.is_ack_pending = False
        self.acked_seq = message.acked_seq

        # The lease starts when the acked frame was sent. If we no longer know when that was, the
        # ack grants no lease.
        sent_ms = raft.sent_at_ms(message.acked_seq)
        self.grants_lease = message.flags & LEASE_GRANTED > 0 and sent_ms is not None
        if sent_ms is not None:
            # Use the send time of the AppendEntries, because the ack may have been delayed.
            self.last_contact_ms = max(self.last_contact_ms, sent_ms)


class AckSchedule:
    """The leader's round-robin state for choosing which followers must ack.

    Sets of followers are bit masks, indexed by configuration slot.

    Invariant, on a leader: `members` holds the same `Progress` objects as `raft.followers`.
    """

    def __init__(self) -> None:
        self.beat = 0  # number of heartbeat periods so far
        # When the next heartbeat period starts.
        self.beat_at_ms = 0
        # The round-robin choice of voters continues from this slot.
        self.next_slot = 0
        # Each follower's bit in the ack mask, together with its progress.
        self.members: list[tuple[int, Progress]] = []
        # The ack mask of the voters among `members`.
        self.voter_mask = 0
        # Pending reads need a confirmation of our leadership. For that, a majority must ack an
        # AppendEntries whose `seq` is higher than this value.
        self.confirm_seq = 0
        # The extra time that acks may spend in the receive buffer of an overloaded leader. The
        # leader waits that much longer before it asks again, so as not to add to its own load.
        self.lag_ms = 0

    def begin(self, raft: "RaftState") -> None:
        """Start a term as leader. No AppendEntries of this term has been sent yet."""
        self.confirm_seq = raft.append_seq
        self.lag_ms = 0

    def update_members(self, raft: "RaftState") -> None:
        """Rebuild `members` after the followers or the configuration have changed."""
        self.voter_mask = 0
        self.members = []
        for slot, peer in enumerate(raft.configuration.identities):
            if peer in raft.followers:
                self.voter_mask |= (1 << slot) & raft.configuration.voter_mask
                self.members.append((1 << slot, raft.followers[peer]))

    def choose_ack_mask(self, raft: "Raft", has_new_entries: bool) -> int:
        """Choose the followers that must ack the next AppendEntries, and mark those acks pending.

        Args:
            raft: The leader. The frame covers the log up to its `sent_index`.
            has_new_entries: Whether the frame carries entries that have not been sent before.

        Returns:
            The frame's ack mask.
        """
        now_ms = raft.now_ms
        heartbeat_ms = raft.settings.heartbeat_ms
        # The mask of the followers that should have acked by now. Either our request or their ack
        # was probably lost.
        overdue = self._pending_before(now_ms - raft.settings.response_ms - self.lag_ms)
        mask = 0
        if not has_new_entries and raft.commit_index < raft.sent_index and not self.lag_ms:
            # The acks that we requested have not sufficed to commit the entries. So ask every voter
            # that has not acked them. An overloaded leader, whose `lag_ms` is not 0, skips this.
            mask = self._voters_lacking(raft.sent_index)

        if now_ms >= self.beat_at_ms:
            # A new heartbeat period begins, in which other followers have their turn.
            recently_asked = self._asked_since(self.beat_at_ms - heartbeat_ms)
            self.beat += 1
            self.beat_at_ms = now_ms + heartbeat_ms
            mask |= self._followers_in_turn(raft, overdue)
            # To keep its lease, the leader needs acks from a majority in any two consecutive
            # periods. So add voters until there is a majority. The voters of the previous period
            # (`recently_asked`) count towards it, and need not be asked again.
            mask |= self._complete_majority(raft, mask | recently_asked, overdue) & ~recently_asked

        # New entries and pending reads need acks from a majority. A leadership transfer needs an
        # ack from its target.
        if has_new_entries or not is_confirmed(raft, self.confirm_seq):
            mask = self._complete_majority(raft, mask, overdue)
        if raft.transfer_to != NOBODY:
            mask |= 1 << raft.configuration.identities.index(raft.transfer_to)

        for bit, follower in self.members:
            if mask & bit:
                follower.request_ack(now_ms)
        return mask

    def _pending_before(self, before_ms: int) -> int:
        """Return the mask of the followers that still owe an ack requested before `before_ms`."""
        mask = 0
        for bit, follower in self.members:
            if follower.is_ack_pending and follower.ack_requested_ms < before_ms:
                mask |= bit
        return mask

    def _voters_lacking(self, index: int) -> int:
        """Return the mask of the voters that have not acked the entry at `index`."""
        mask = 0
        for bit, follower in self.members:
            if follower.match_index < index:
                mask |= bit
        return mask & self.voter_mask

    def _asked_since(self, since_ms: int) -> int:
        """Return the mask of the followers that were asked for an ack since `since_ms`.

        If the same ack was requested several times, only the first request counts.
        """
        mask = 0
        for bit, follower in self.members:
            if follower.ack_requested_ms >= since_ms:
                mask |= bit
        return mask

    def _followers_in_turn(self, raft: "Raft", overdue: int) -> int:
        """Return the mask of the followers whose turn it is to ack this heartbeat.

        A voter has its turn every _BEATS_PER_ACK heartbeats, and a learner half as often. Voters in
        the mask `overdue` are always asked, and overdue learners get extra turns.
        """
        mask = overdue & self.voter_mask
        turn = self.beat
        for bit, _ in self.members:
            period = _BEATS_PER_ACK if bit & self.voter_mask else 2 * _BEATS_PER_ACK
            if turn % period == 0:
                mask |= bit
            elif bit & overdue and raft.configuration.is_learners_turn(turn):
                mask |= bit
            turn -= 1  # Stagger the followers, so that they do not all ack the same heartbeat.
        return mask

    def _complete_majority(self, raft: "Raft", mask: int, overdue: int) -> int:
        """Add voters to `mask`, round-robin, until they form a majority with the leader.

        Voters in `overdue` do not count. If the others are too few, all voters are added.
        """
        configuration = raft.configuration
        available = self.voter_mask & ~overdue
        needed = configuration.majority
        if raft.identity in configuration.voters:
            needed -= 1  # The leader needs no ack from itself.
        if bit_count(available) < needed:
            return mask | self.voter_mask
        while bit_count(mask & available) < needed:
            slot = self.next_slot % len(configuration.members)
            mask |= (1 << slot) & available
            self.next_slot = slot + 1
        return mask


def request_confirmation(raft: "Raft") -> None:
    """Request acks from a majority with the next AppendEntries, to confirm leadership for a read.

    That frame is sent as soon as `slot_ms` has passed since the previous AppendEntries. The short
    delay lets concurrent reads share one frame.
    """
    # `append_seq` is our latest frame. Only acks of later frames can confirm our leadership.
    raft.ack_schedule.confirm_seq = max(raft.ack_schedule.confirm_seq, raft.append_seq)
    # A sole voter is a majority by itself, and so needs no acks.
    if not is_confirmed(raft, raft.append_seq):
        # If we do not know when the previous frame was sent, assume that it was long ago.
        due_ms = (raft.sent_at_ms(raft.append_seq) or 0) + raft.settings.slot_ms
        raft.send_within(max(0, due_ms - raft.now_ms))


def is_confirmed(raft: "Raft", seq: int) -> bool:
    """Return True if a majority of the voters has acked an AppendEntries newer than `seq`."""
    return majority_has(raft, "acked_seq", seq)


def majority_is_in_sync(raft: "Raft") -> bool:
    """Return True if the voters that are not known to be behind form a majority."""
    behind = 0
    for peer in raft.configuration.voters:
        if peer != raft.identity and raft.followers[peer].is_behind():
            behind += 1
    return len(raft.configuration.voters) - behind >= raft.configuration.majority


def majority_has(raft: "Raft", field: str, threshold: int) -> bool:
    """Return True if a `Progress` field exceeds a threshold on a majority of the voters.

    Args:
        raft: The leader. It always counts towards the majority if it is a voter.
        field: The name of an integer attribute of `Progress`.
        threshold: The exclusive threshold.
    """
    missing = raft.configuration.majority
    # A loop directly over the voters needs an iterator. MicroPython would then allocate this
    # function's stack frame on the heap, which triples the time of a call.
    for position in range(len(raft.configuration.voters)):
        peer = raft.configuration.voters[position]
        if peer == raft.identity or getattr(raft.followers[peer], field) > threshold:
            missing -= 1
            if missing <= 0:
                return True
    return False
