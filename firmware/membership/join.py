"""How new nodes begin a cluster, and how a node without an identity joins it.

    NEW --a majority of the first nodes is new, too--> READY
      |                                                         |
      one has joined                     all are ready, or time is up
      v                                                         v
    LOST --the leader's WELCOME, with the next incarnation--> JOINED

An identity is (id, incarnation), and belongs to one journal. If a node has no journal, a damaged
one, or that of another chip (a copied image), it may have forgotten votes and acks that the others
count on. So it must not vote with that identity again (node identity rule). Each node tells its
state in HELLO.

Recorded frames do not get here (firmware.membership.peers). So a recorded HELLO neither counts as a
new node nor makes the leader admit a node.
"""

from raftnow.raft import message as codes
from raftnow.raft.member_timers import is_silent_for
from raftnow.raft.membership import ChangePending, change
from raftnow.raft.message import const

_FIRST_MS = const(100)
_LAST_MS = const(1600)
_TRIES_MAX = const(64)
_JITTER_MS = const(30)  # so that nodes that are switched on together do not send together
_ASK_MS = const(1000)
_ABSENT = const(4)  # longest election timeouts: a node that is silent for this time is gone


class Joining:
    """`peers`: a firmware.membership.peers.Peers; `state`: NEW, LOST or JOINED, as the journal
    says; `chip`: 30 bits of the chip's id; `adopt(incarnation)`: saves that identity, and starts
    `raft` with it."""

    def __init__(self, raft, peers, state, chip, adopt):
        self.raft = raft
        self._peers = peers
        self.state = state
        self.chip = chip
        self._adopt = adopt
        self._initial_states = {}  # {id: NEW or READY} of the other first nodes
        self._bootstrap_until_ms = 0
        self._tries = 0
        self._hello_at_ms = self._hello_sent_ms = 0
        self._ask_at_ms = 0
        self._admitted = {}  # leader: {id: (incarnation given, epoch of that node, our term)}

    def is_participating(self):
        """True if the core may vote, ack and follow."""
        state = self.state
        return state == codes.JOINED or state == codes.READY  # `in` would make a tuple each time

    def start(self, now_ms):
        """Begin, at `now_ms`."""
        self._hello_at_ms = now_ms
        if self.state == codes.LOST:
            self._hello_at_ms += _LAST_MS  # only a leader can let it in
        elif self.state == codes.JOINED:
            self._peers.schedule_hello(now_ms)
            # Ask all voters, so that they are verified before an election.
            for peer in self.raft.configuration.voters:
                if peer != self.raft.identity:
                    self._peers.ask(peer & 0xFF, now_ms)
        self.raft.chips[self.raft.id] = self.chip
        self._check_bootstrap(now_ms)

    # What is heard.

    def must_verify(self, message):
        """True if this node has to verify the sender of `message`."""
        if self.state == codes.LOST:
            return message.type == codes.APPEND
        is_lost = message.type == codes.HELLO and message.state == codes.LOST
        return not is_lost or self.raft.role == codes.LEADER

    def on_leader(self):
        """A leader was heard, which can let us in: say HELLO soon."""
        self._hello_at_ms = min(self._hello_at_ms, self._hello_sent_ms + _FIRST_MS)

    def on_hello(self, message, now_ms):
        """Another node tells its state."""
        if self.state == codes.JOINED:
            if message.state == codes.NEW or message.state == codes.READY:
                self._peers.answer(message, now_ms)
            if self.raft.role == codes.LEADER:
                self._admit(message)
        elif self.state != codes.LOST:
            self._on_bootstrap_hello(message, now_ms)

    def on_welcome(self, message):
        """The leader gives us a new identity."""
        if message.chip != self.chip:
            return
        if self.state == codes.LOST or message.dst_incarnation > self.raft.identity >> 8:
            self.state = codes.JOINED
            self._adopt(message.dst_incarnation)

    def on_duplicate_id(self, message):
        """A HELLO with our own id: a recording, or a second node with this id. Only a leader can
        decide which node keeps the id. Before there is one, neither may vote."""
        if message.chip != self.chip and self.state == codes.NEW:
            self.state = codes.LOST

    def tick(self, now_ms):
        """Do what is due."""
        raft = self.raft
        if raft.unknown_peer != codes.NOBODY and now_ms >= self._ask_at_ms:
            # A node that is not a member has answered us: ask for its state.
            self._ask_at_ms = now_ms + _ASK_MS
            self._peers.ask(raft.unknown_peer, now_ms)
            raft.note_unknown_peer(codes.NOBODY)
        if self.state == codes.READY:
            self._check_bootstrap(now_ms)
        if self.state != codes.JOINED and now_ms >= self._hello_at_ms:
            wait_ms = _LAST_MS
            if self.state != codes.LOST:
                wait_ms = min(_FIRST_MS << self._tries // 8, _LAST_MS)
            self._tries = min(self._tries + 1, _TRIES_MAX)
            self._hello_at_ms = now_ms + wait_ms + raft.random_below(_JITTER_MS)
            self._hello_sent_ms = now_ms
            self._peers.schedule_hello(now_ms)
        if self._peers.due_ms is not None and now_ms >= self._peers.due_ms:
            self._send_hello(now_ms)

    def deadline_ms(self):
        """When `tick` has something to do again, None if it has nothing."""
        due_ms = self._peers.due_ms
        if self.state == codes.JOINED:
            return due_ms
        return self._hello_at_ms if due_ms is None else min(due_ms, self._hello_at_ms)

    # Joining.

    def _on_bootstrap_hello(self, message, now_ms):
        """This node is new: count the other new nodes."""
        if message.state == codes.JOINED:
            # The cluster exists already, perhaps with votes of ours that we have forgotten.
            if self.state == codes.NEW:
                self.state = codes.LOST
            return
        if message.sender not in self.raft.configuration.voters:
            return
        self.raft.chips[message.src] = message.chip
        if message.state != codes.LOST:
            self._initial_states[message.src] = message.state
        self._check_bootstrap(now_ms)

    def _check_bootstrap(self, now_ms):
        raft = self.raft
        initial = raft.configuration
        if self.state == codes.NEW and len(self._initial_states) + 1 >= initial.majority:
            self.state = codes.READY
            self._peers.schedule_hello(now_ms)
            self._bootstrap_until_ms = now_ms + raft.settings.bootstrap_ms
            self._adopt(raft.identity >> 8)
            # It votes, but waits for the other nodes before it campaigns: a node that
            # comes after the first election counts as LOST.
            raft.postpone_election(self._bootstrap_until_ms)
        if self.state != codes.READY:
            return
        if raft.term or raft.log.last_index or now_ms >= self._bootstrap_until_ms:
            self.state = codes.JOINED
        elif list(self._initial_states.values()).count(codes.READY) + 1 == len(initial.voters):
            self.state = codes.JOINED
            raft.postpone_election(now_ms)
            self._peers.schedule_hello(now_ms)

    # The leader's side.

    def _admit(self, message):
        """Leader: give a node a new identity, or make it a member again, if it needs that."""
        raft = self.raft
        member = message.src
        incarnation, role, chip = raft.configuration.find(member)
        try:
            if (
                message.state == codes.LOST
                or message.state == codes.JOINED
                and message.incarnation < incarnation
            ):
                if member != raft.id:
                    self._give_identity(message, incarnation, chip)
            elif (
                message.state == codes.JOINED
                and message.incarnation == incarnation
                and role == codes.REMOVED
            ):
                change(raft, member, incarnation, codes.LEARNER, chip)
        except (ChangePending, ValueError):
            pass  # it will repeat its HELLO

    def _give_identity(self, message, incarnation, chip):
        """Admit a node under the next incarnation. That is only for the present boot of this
        node."""
        raft = self.raft
        member = message.src
        # An identity that we gave in an older term may belong to another node now.
        if self._admitted.get(member) == (incarnation, message.epoch, raft.term):
            self._welcome(message, incarnation)
            return
        present = codes.identity(member, incarnation)
        if present in raft.followers and message.chip != chip:
            # Another chip has this id, and keeps it while it is heard. A chip 0 is unknown: that
            # node was not there when the cluster began, so it gets less time.
            timeout_ms = (
                raft.settings.remove_ms if chip else _ABSENT * raft.settings.election_max_ms
            )
            if not is_silent_for(raft, present, timeout_ms):
                return
        change(raft, member, incarnation + 1, codes.LEARNER, message.chip)
        self._admitted[member] = (incarnation + 1, message.epoch, raft.term)

    def _welcome(self, message, incarnation):
        raft = self.raft
        if raft.commit_index < raft.configuration_index:
            return
        answer = raft.outbox.add(codes.WELCOME, message.src, raft.term)
        answer.dst_incarnation = incarnation
        answer.chip = message.chip

    def _send_hello(self, now_ms):
        raft = self.raft
        message = raft.outbox.add(codes.HELLO, codes.EVERYONE, raft.term)
        message.state = self.state
        if self.state == codes.JOINED and raft.term == 0 and raft.log.last_index == 0:
            message.state = codes.READY
        message.chip = self.chip
        self._peers.fill(message, now_ms)
