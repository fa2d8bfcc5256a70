"""Linearizable reads (§8; thesis 6.4): a node reads a state that is no older than the question.

The leader notes an index. Then it sends an AppendEntries, and waits for a majority's acks: they
show that it still leads. A node that has applied so far may answer the read. A follower asks the
leader for such an index.

The index is the highest that the leader has sent to anybody, not its commit index: a follower may
have told a client of an entry that this leader does not yet know to be committed (docs/protocol.md,
read index). With a lease the leader need not wait: a majority has promised to elect nobody (leader
lease rule).
"""

from raftnow.raft import acks
from raftnow.raft import message as codes
from raftnow.raft.message import const

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

    from raftnow.raft.core import Raft
    from raftnow.raft.interfaces import Requester
    from raftnow.raft.message import Message

CAPACITY = const(8)
RESEND_MS = const(100)


class _Read:
    def __init__(
        self,
        requester: "Requester | None",
        level: int,
        done: "Callable[[int], object] | None",
        deadline_ms: int,
        key: object = None,
    ) -> None:
        # (src, incarnation, epoch, request) of a node, None: this one asks.
        self.requester = requester
        self.level = level
        self.done = done
        self.deadline_ms = deadline_ms
        self.key = key
        self.index: int | None = None  # a node that has applied so far may answer, once known
        self.term = 0  # in which a leader has noted an index for it
        # At the leader: that index, and the AppendEntries after which a majority must answer.
        self.noted_index = self.after_seq = 0
        # At a follower: which leader it has asked, and when to ask again.
        self.leader = codes.NOBODY
        self.request = self.resend_at_ms = 0


class ReadQueue:
    """The reads that one node has under way, CAPACITY at most."""

    def __init__(self, raft: "Raft") -> None:
        self.raft = raft
        self._reads: list[_Read] = []
        self._request = 0

    def begin(
        self, done: "Callable[[int], object]", level: int = codes.LINEARIZABLE, key: object = None
    ) -> None:
        """`done(code)` is called once. COMMITTED: read the state machine now, within that call.
        NO_LEADER: no leader has confirmed it in `settings.proposal_ms`. BUSY: too many reads wait.

        LINEARIZABLE and LEASE promise the same: the state has all that was acknowledged to anybody
        before this call. LEASE is faster, and relies on clocks that drift apart by at most
        `settings.drift_percent`.

        A read with the same `key` as one that waits is dropped.
        """
        if key is not None and any(read.key == key for read in self._reads):
            return
        if len(self._reads) >= CAPACITY:
            done(codes.BUSY)
            return
        deadline_ms = self.raft.now_ms + self.raft.settings.proposal_ms
        self._reads.append(_Read(None, level, done, deadline_ms, key))
        self.tick()

    def on_read(self, message: "Message") -> None:
        """A follower asks us for an index. If there is no space, it is ignored, and asks again."""
        raft = self.raft
        if raft.role != codes.LEADER or message.sender not in raft.followers:
            return
        requester = (message.src, message.incarnation, message.epoch, message.request)
        if len(self._reads) >= CAPACITY or any(read.requester == requester for read in self._reads):
            return
        deadline_ms = raft.now_ms + raft.settings.election_max_ms
        self._reads.append(_Read(requester, message.level, None, deadline_ms))
        self.tick()

    def on_read_index(self, message: "Message") -> None:
        """The leader's answer."""
        for read in self._reads:
            is_asked = read.request == message.request and read.leader == message.src
            is_for_us = message.dst_epoch == self.raft.epoch and self.raft.is_addressee(message)
            if is_asked and is_for_us:
                read.index = message.index
                read.term = message.term
        self.tick()

    def tick(self) -> None:
        """Do what is due at `raft.now_ms`. Also call this after entries were applied."""
        if self._reads:
            self._advance_all()

    def _advance_all(self) -> None:
        # Not in `tick`: a function with a comprehension always allocates memory.
        self._reads = [read for read in self._reads if not self._advance(read)]

    def _advance(self, read: _Read) -> bool:
        """Do the next step of `read`; True if it has ended."""
        raft = self.raft
        if read.index is not None and read.term < raft.term and read.index > raft.applied_index:
            read.index = None  # a new leader's log may be shorter: ask again
        if read.index is None:
            if raft.role == codes.LEADER:
                self._confirm(read)
            elif read.requester is not None:
                return True  # we lead no more: the follower asks the next leader
            elif raft.leader != codes.NOBODY:
                self._ask_leader(read)
        if read.index is not None:
            if read.requester is not None:
                self._answer(read.requester, read.index)
                return True
            if raft.applied_index >= read.index:
                assert read.done is not None  # only the reads of other nodes have none
                read.done(codes.COMMITTED)
                return True
        if raft.now_ms < read.deadline_ms:
            return False
        if read.done is not None:
            read.done(codes.NO_LEADER)
        return True

    def _confirm(self, read: _Read) -> None:
        """Leader: note an index, and wait for proof that we still lead."""
        raft = self.raft
        if read.term != raft.term:
            read.term = raft.term
            # A new leader's `sent_index` is the end of its log: to apply that, it must first commit
            # an entry of its own term (thesis 6.4, step 1). A leader that is the only voter may
            # have committed entries that it has not sent yet.
            read.noted_index = max(raft.sent_index, raft.commit_index)
            read.after_seq = raft.append_seq
            if read.level == codes.LEASE and raft.has_lease():
                read.index = read.noted_index
                return
            if raft.now_ms >= raft.throttled_until_ms:
                acks.request_confirmation(raft)  # else wait for the acks of heartbeats
        if acks.is_confirmed(raft, read.after_seq):
            read.index = read.noted_index

    def _ask_leader(self, read: _Read) -> None:
        raft = self.raft
        if raft.now_ms < raft.throttled_until_ms:
            return  # our share of the channel is used up
        if read.leader != raft.leader:
            # A repeat has the same number, as the answer may be on its way.
            self._request += 1
            read.request = self._request
            read.leader = raft.leader
            read.resend_at_ms = raft.now_ms + RESEND_MS
        elif raft.now_ms >= read.resend_at_ms:
            # Many reads that wait send no more repeats than one.
            read.resend_at_ms = raft.now_ms + RESEND_MS * len(self._reads)
        else:
            return
        message = raft.outbox.add(codes.READ, raft.leader, raft.term)
        message.request = read.request
        message.level = read.level

    def _answer(self, requester: "Requester", index: int) -> None:
        dst, incarnation, epoch, request = requester
        message = self.raft.outbox.add(codes.READ_INDEX, dst, self.raft.term)
        message.dst_incarnation = incarnation
        message.dst_epoch = epoch
        message.request = request
        message.index = index
