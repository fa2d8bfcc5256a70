"""Which Wi-Fi channel this node uses, and how nodes and collectors find each other again.

All nodes share the number of the channel (raft.sessions). The leader changes it, and each node
goes there a moment after it knows that the change is committed. A node that was off meanwhile
hears nobody, and looks for the others:

    home channel --no leader for _LOST_MS--> visits a few others, then waits at home for an election
    each visit: DISCOVER; a node that hears it answers ANNOUNCE: the cluster is on that channel

If answers differ, the one with the later commit index is right. So nodes that are scattered meet.

A collector whose router has changed its channel cannot follow the cluster. It sends ANNOUNCE there.
Nodes that follow a leader visit other channels now and then, more often if a collector is missing,
and tell the leader where it is.

An app may join a router's network. Then the router decides the channel: this node visits no
others, and returns to the cluster's channel when the app has left the network.

DISCOVER and ANNOUNCE have a key of their own, which collectors have too (raft.auth). So they verify
nobody for other frames, and there is a separate `Peers` for them.
"""

from raftnow.firmware import admin, metadata
from raftnow.firmware.config import CHANNELS
from raftnow.firmware.membership.peers import Peers, echo
from raftnow.raft import message as codes
from raftnow.raft.core import Busy
from raftnow.raft.message import const

_MOVE_MS = const(500)  # from knowing the new channel to going there: by then, all nodes know it
_LOST_MS = const(2000)  # without a leader
_VISIT_MS = const(40)  # enough for an answer of a busy node
_VISIT_LONG_MS = const(100)  # enough for a node that lets others answer first
_VISITS = const(3)  # in a row
_SCAN_MS = const(10_000)  # between two visits of a node that follows a leader
_SCAN_OFTEN_MS = const(500)  # the same while a collector is missing
_MISSED_MS = const(3000)  # a collector announces itself every second
_FORGOTTEN_MS = const(600_000)  # then stop looking for a missing collector
_REPORT_EVERY_MS = const(200)
_REPORT_MS = const(5000)  # the leader that could not be told by then may have changed
_PAUSE_MS = const(10_000)  # between two moves: two collectors could call the cluster back and forth
_ANSWER_MS = const(20)  # other nodes than the leader answer within this time, if nobody else did
_ANSWER_GAP_MS = const(40)  # between two answers: limits what a recorded DISCOVER costs in airtime
_LATE_MS = const(300)


class Channels:
    """The driver calls `tick`, and `on_frame` for DISCOVER and ANNOUNCE. Times are the driver's.

    Args:
        raft: The core.
        proposals: Its raft.proposals.Proposals.
        codec: The node's raft.wire.Codec.
        radio: Has `channel` and `tune(channel)`, as firmware.radio.espnow.EspNowRadio.
        keep: `keep(channel)` saves where this node starts next time.
    """

    def __init__(self, raft, proposals, codec, radio, keep, now_ms):
        self._raft = raft
        self._proposals = proposals
        self._radio = radio
        self._keep = keep
        self._peers = Peers(codec, _LATE_MS, raft.random_below)
        self.is_held = False  # a router keeps this node away from the cluster's channel
        self.home = radio.channel  # the cluster's channel, as far as this node knows
        self._index = 0  # commit index at which `home` was right
        self._next = 0  # the channel to go to at `_move_ms`, 0: none
        self._move_ms = 0
        self._moved_ms = now_ms - _PAUSE_MS
        self._leader_seen_ms = now_ms  # when there was last a leader
        self._visits = 0  # visits left, this one included; 0: we are at home
        self._scan_position = 3 * raft.id  # each node begins with another channel
        self._extended = 0  # `_scan_position` of the last visit that was extended
        self._due_ms = now_ms + _LOST_MS  # when the next visit begins, or this one ends
        self._collector_ms = None  # when a collector was last heard on our channel
        self._asked = None  # echo of the DISCOVER to answer at `_answer_ms`, None: none
        self._answer_ms = 0
        self._requested_channel = 0  # the channel that the leader is to hear of, 0: none
        self._report_until_ms = 0
        self._report_ms = 0

    def tick(self, now_ms):
        """Do what is due; return when there is more to do."""
        raft = self._raft
        if raft.leader != codes.NOBODY:
            self._leader_seen_ms = now_ms
            self._learn(raft, now_ms)
        elif now_ms < self._leader_seen_ms + _LOST_MS < self._due_ms:
            self._due_ms = self._leader_seen_ms + _LOST_MS
        if self._next and now_ms >= self._move_ms:
            self._change_home(self._next, now_ms)
        if self._asked is not None and now_ms >= self._answer_ms:
            self._send(codes.ANNOUNCE, self._asked)
            self._asked = None
        if self._requested_channel and now_ms >= self._report_ms:
            self._report(raft, now_ms)
        if now_ms >= self._due_ms:
            self._next_visit(raft, now_ms)
        due_ms = self._due_ms
        if self._next:
            due_ms = min(due_ms, self._move_ms)
        if self._asked is not None:
            due_ms = min(due_ms, self._answer_ms)
        return min(due_ms, self._report_ms) if self._requested_channel else due_ms

    def _learn(self, raft, now_ms):
        """Read the shared channel. A node that still catches up must not: it would learn where the
        cluster once was."""
        if not raft.is_current():
            return
        self._index = raft.applied_index
        channel = raft.sessions.metadata[metadata.CHANNEL]
        if not channel or channel == self.home:
            self._next = 0
        elif channel != self._next:
            self._next = channel
            self._move_ms = now_ms + _MOVE_MS

    def _change_home(self, channel, now_ms):
        self.home = channel
        self._next = self._requested_channel = self._visits = 0
        self._moved_ms = self._leader_seen_ms = now_ms
        self._due_ms = now_ms + _LOST_MS
        self._radio.tune(channel)
        self._keep(channel)

    # Visits.

    def _next_visit(self, raft, now_ms):
        """Go to the next channel, or home, or decide when to look again."""
        settings = raft.settings
        if self._visits:
            self._visits -= 1
            if not self._visits:
                self._go_home(raft.leader)
                wait_ms = 2 * settings.election_max_ms + raft.random_below(settings.election_max_ms)
                if raft.leader != codes.NOBODY:
                    wait_ms = self._pause(now_ms)
                self._due_ms = now_ms + wait_ms
                return
        elif now_ms - self._leader_seen_ms >= _LOST_MS:
            self._visits = _VISITS
        elif raft.role != codes.FOLLOWER or raft.leader == codes.NOBODY:
            self._due_ms = self._leader_seen_ms + _LOST_MS
            return
        elif self._collector_ms is not None and now_ms - self._collector_ms < _MISSED_MS:
            self._due_ms = self._collector_ms + _MISSED_MS
            return
        elif not self._can_leave(raft, now_ms):
            self._due_ms = now_ms + settings.heartbeat_ms // 4
            return
        else:
            self._visits = 1
        self._scan_position += 1
        if self._scan_position % CHANNELS + 1 == self.home:
            self._scan_position += 1
        if self._radio.tune(self._scan_position % CHANNELS + 1):
            self._due_ms = now_ms + _VISIT_MS
            self._discover(now_ms)
        else:
            self._visits = 1
            self._due_ms = now_ms

    def _go_home(self, leader):
        is_held = not self._radio.tune(self.home) and leader == codes.NOBODY
        if is_held and not self.is_held:
            channel = self._radio.channel
            why = "looks for a router" if channel == self.home else "is on channel %d" % channel
            text = "raftnow: this node's Wi-Fi %s: it misses the cluster on channel %d"
            print(text % (why, self.home))
        self.is_held = is_held

    def _can_leave(self, raft, now_ms):
        """True if this node may miss one heartbeat, and nobody waits for an ack or an answer.
        Under load, all that it misses would have to be sent again."""
        if (
            self._next
            or raft.ack_state.due_ms is not None
            or raft.commit_index < raft.log.last_index
        ):
            return False
        if self._proposals.has_pending():
            return False
        return raft.election_at_ms - now_ms >= _VISIT_MS + 2 * raft.settings.heartbeat_ms

    def _pause(self, now_ms):
        """Milliseconds until a node that follows a leader looks again."""
        since_ms = _FORGOTTEN_MS if self._collector_ms is None else now_ms - self._collector_ms
        often = _MISSED_MS <= since_ms < _FORGOTTEN_MS
        pause_ms = _SCAN_OFTEN_MS if often else _SCAN_MS
        return pause_ms + self._raft.random_below(pause_ms // 4)

    def _discover(self, now_ms):
        self._peers.fill(self._send(codes.DISCOVER, b""), now_ms)

    def _send(self, kind, data):
        raft = self._raft
        message = raft.outbox.add(kind, codes.EVERYONE, raft.term)
        message.channel = self._next or self.home
        message.index = self._index
        message.data = data
        return message

    # What is heard.

    def on_frame(self, message, now_ms):
        """Handle a DISCOVER or an ANNOUNCE."""
        if message.type == codes.DISCOVER:
            self._on_discover(message, now_ms)
        elif 1 <= message.channel <= CHANNELS:
            is_of_node = message.src != codes.NOBODY
            if is_of_node and message.data == self._asked and message.index >= self._index:
                # This answer is enough. It is a recording only if the question is one, too.
                self._asked = None
            # A question makes other nodes answer: ask only about what would change something.
            matters = not is_of_node or message.channel != self.home
            peers = self._peers
            if peers.drop_reason(message, now_ms, matters) is None:
                self._on_announce(message, message.channel, now_ms)
            if peers.due_ms is not None and now_ms >= peers.due_ms and not self._visits:
                self._discover(now_ms)  # verifies the sender

    def answered(self, now_ms):
        """Other nodes of the cluster answer us on this channel. A node without an identity has no
        leader, but need not look elsewhere, where it would miss their answers."""
        if not self._visits:
            self._leader_seen_ms = now_ms

    def stay(self, now_ms):
        """Extend this visit, once: a later generation of the cluster may be here, and was asked
        (firmware.membership.recovery)."""
        if self._visits and self._extended != self._scan_position:
            self._extended = self._scan_position
            self._due_ms = now_ms + _VISIT_LONG_MS

    def _on_discover(self, message, now_ms):
        if self._visits or self._asked is not None:
            return
        if now_ms < self._answer_ms + _ANSWER_GAP_MS:
            return
        raft = self._raft
        self._asked = echo(message)
        self._answer_ms = now_ms
        if raft.role != codes.LEADER:
            self._answer_ms += _ANSWER_MS // 4 + raft.random_below(_ANSWER_MS)

    def _on_announce(self, message, channel, now_ms):
        if message.src == codes.NOBODY:  # a collector
            if channel == self.home:
                self._collector_ms = now_ms
                if not self._visits:
                    self._due_ms = min(self._due_ms, now_ms + _MISSED_MS)
            else:
                self.call(channel, now_ms)
                if self._visits:
                    self._visits = 1
                    self._due_ms = now_ms
            return
        if (message.index, channel) > (self._index, self.home):
            self._index = message.index
            if channel != self.home:
                self._change_home(channel, now_ms)

    def call(self, channel, now_ms):
        """Have the leader move the cluster to `channel`, where a collector or the home's router
        is."""
        self._requested_channel = channel
        self._report_until_ms = now_ms + _REPORT_MS
        self._report_ms = now_ms

    def _report(self, raft, now_ms):
        """Tell the leader, again and again until the cluster moves or time is up."""
        self._report_ms = now_ms + _REPORT_EVERY_MS
        if now_ms >= self._report_until_ms or self._requested_channel in (self.home, self._next):
            self._requested_channel = 0
        elif raft.leader != codes.NOBODY and not self._visits:
            if raft.role == codes.LEADER:
                try:
                    self.move(self._requested_channel)
                except (Busy, ValueError):
                    pass
                return
            message = raft.outbox.add(codes.ADMIN_REQUEST, raft.leader, raft.term)
            message.request = 0
            message.operation = admin.ADMIN_MOVE
            message.argument = self._requested_channel

    def move(self, channel):
        """Leader: move the cluster to `channel`, as a node asks for it. Raises as `propose_move`,
        and Busy if the cluster has moved less than _PAUSE_MS ago."""
        if self._next or self._raft.now_ms - self._moved_ms < _PAUSE_MS:
            raise Busy()
        self.propose_move(channel)

    def propose_move(self, channel):
        """Leader: move the cluster to `channel`. Raises raft.core.Busy; ValueError if there is no
        such channel."""
        if not 1 <= channel <= CHANNELS:
            raise ValueError("there is no channel %d" % channel)
        fields = self._raft.sessions.metadata
        if channel != fields[metadata.CHANNEL]:
            self._raft.propose_metadata(metadata.with_field(fields, metadata.CHANNEL, channel))
