"""Relaying: a node in range of both the leader and a far node repeats their frames.

    leader                   relay node                    far node
      | -- AppendEntries ------> |                            |
      | <---------------- Ack -- | -------------------------> |  overhears acks, but no leader
      |                          | <---------- RelayRequest - |  twice a second from now on
      | -- AppendEntries ------> | -- copy -----------------> |
      | <---------------- copy - | <------------------ Ack -- |

A copy is the original frame with the bit COPY set in its type. To Raft, it is a delayed duplicate:
the tag and the age limit are checked end to end. A node relays only the frame that it has just
accepted, and accepts a frame at most once (replay protection rule), so no frame can loop.

Votes are not relayed on request, so the voter with a majority in its own range wins an election.
If there is no such voter, the nodes that overhear the campaigns take turns to relay unasked.

The bit COPY is not authenticated. It only decides when a node stops asking for a relay, how long it
waits in an election, and what it reports about its links.
"""

from raftnow.firmware import frame_types
from raftnow.firmware.node.peers import find_echo
from raftnow.raft import member_timers
from raftnow.raft import message as codes
from raftnow.raft.membership import bit_count, is_settled
from raftnow.raft.message import const
from raftnow.raft.wire import COPY, DST_AT, HEADER_SIZE, TYPE_AT, sender_of

TYPE_CHECKING = False
if TYPE_CHECKING:
    from raftnow.firmware.interfaces import NodeRadio
    from raftnow.firmware.node.airtime import Airtime
    from raftnow.firmware.node.join import Joining
    from raftnow.firmware.node.peers import Peers
    from raftnow.firmware.node.replica import Replica
    from raftnow.raft.core import Raft
    from raftnow.raft.message import Message

# Durations, in heartbeat periods.
_REVIEW_BEATS = const(2)
_RANK_BEATS = const(5)  # head start of a better candidate: an idle voter acks every fourth beat
_ASK_BEATS = const(10)  # between two requests
_HOLD_BEATS = const(60)  # a request holds this long, so five in a row may be lost
_NEED_BEATS = const(100)  # a far node asks this long after a relay last helped: three reports
_REPORTS = const(2)  # that must miss our acks before we ask: one may predate our restart
_BACKOFF_MAX = const(6)  # doublings of the wait before another relay node is tried
# `_score` rises by _COPY_SCORE for each AppendEntries that arrives only as a copy, and falls by 1
# for each original. So it stays high while over a quarter of the originals are lost.
_COPY_SCORE = const(3)
_SCORE_MAX = const(15)
_HELLOS_MAX = const(28)  # in `_hellos`: about 40 per second, more than a few far nodes cause
_PATIENCE_BEATS = const(200)  # a node that hears the leader waits this long for a crowd to pass
_SMALL = const(5)  # this many nodes can all relay at once
_VOTES = (codes.VOTE_REQUEST, codes.VOTE)


class Relay:
    """One node's part in relaying, as a far node, as a relay node, or as a bystander.

    While the leader is in range and nobody relays, it is called only every other heartbeat. It is
    no Service: all that it does is a reaction to a frame, so frames run its timers.

    Args:
        replica: The node's replica.
        raft: The node's Raft core.
        radio: The radio that repeats frames.
        peers: The replay protection.
        joining: The node's join state machine.
        airtime: The node's airtime budget.
        is_enabled: If False, this node neither asks nor relays. It still accepts copies.

    Attributes:
        alert_ms: From this time on, the transport must call `inspect` and `on_frame` for every
            frame. Before, it must call them only for a copy, and for a RELAY_REQUEST or
            a HELLO, respectively.
        is_copy: Whether the frame in the radio's buffer is a copy.
        is_needed: Whether that frame must be verified, even if it is addressed to another node.
        via: The id of the node that we ask to relay, or NOBODY.
        relays: {id: when its request expires} of the known relay nodes, which may include this one.
        ack_flags: OUT_OF_RANGE if too few voters are in range to elect this node, otherwise 0.
    """

    def __init__(
        self,
        replica: "Replica",
        raft: "Raft",
        radio: "NodeRadio",
        peers: "Peers",
        joining: "Joining",
        airtime: "Airtime",
        is_enabled: bool,
    ) -> None:
        self._replica = replica
        self._raft = raft
        self._radio = radio
        self._peers = peers
        self._joining = joining
        self._airtime = airtime
        self._is_enabled = is_enabled
        self.alert_ms = self._review_ms = 0
        self.is_copy = self.is_needed = False
        self.via = codes.NOBODY
        self.relays = {}
        self.ack_flags = 0
        self._choose_ms = None  # when to choose a relay node; None while we do not lack one
        self._is_leader_near = False  # whether `_choose_ms` has been postponed for that reason
        self._tries = 0  # relay nodes chosen in a row that did not help
        self._tried = ()  # their ids, since the last time that no other node was left to try
        self._retry_ms = 0  # earliest time of the next choice
        self._ask_ms = self._need_until_ms = 0
        self._stuck_ms = 0  # when the election counts as stuck; 0 while there is a leader
        self._turn_ms = 0  # when to decide again whether to relay for that election
        self._await_ms = 0  # a leader that needed relayed votes waits for a commit until then
        self._score = 0
        self._hellos = 0  # originals in about the last eight reviews
        self._near_ms = self._calm_ms = 0  # see `_is_crowded`
        self._term = self._ignored_ms = 0  # see `_is_ignored`
        self._report_ms = 0  # when the last report that we have examined arrived
        self._unheard = 0  # consecutive reports in which the leader misses our acks
        self._nearby_until_ms = 0  # some node of the cluster is being relayed until then
        self._in_range = 0  # bit mask of the voters whose originals arrived before `_census_ms`
        self._census_ms = 0

    def inspect(self, length: int, now_ms: int) -> bool:
        """Examine the header of the frame in the radio's buffer, and clear its bit COPY.

        Anybody can forge a header. That only makes this node verify a tag, or delays its request
        for a relay.

        Returns:
            False if the frame is a copy of one that this node has already sent or accepted.
        """
        if now_ms >= self._review_ms:
            self._review(now_ms)
        raft = self._raft
        frame = self._radio.frame
        self.is_copy = self.is_needed = False
        if length < HEADER_SIZE:
            return True
        if frame[TYPE_AT] >= COPY:
            frame[TYPE_AT] -= COPY
            self.is_copy = True
            self.alert_ms = 0  # so that the next frame resets `is_copy`
            if self._peers.is_duplicate(frame):
                return False
        elif self.alert_ms > now_ms:
            return True
        else:
            self._note_original(frame[TYPE_AT], now_ms)
            if now_ms < self._nearby_until_ms:
                self.is_needed = self._census_bit(sender_of(frame)) > 0
        self.is_needed |= raft.id in self.relays
        if frame[TYPE_AT] == codes.ACK and frame[DST_AT] != raft.id and self._is_enabled:
            if self._choose_ms is None:
                # Time the silence from the first ack, so that a slow election starts no relay.
                self._choose_ms = now_ms + raft.settings.election_max_ms
                self._is_leader_near = False
            self.is_needed |= now_ms >= self._choose_ms and now_ms >= self._retry_ms
        elif frame[TYPE_AT] == codes.APPEND and not (self.is_copy or self._is_leader_near):
            # If this frame is not accepted, the handshake with the leader is probably under way.
            self._is_leader_near = True
            if self._choose_ms is not None and self._unheard < _REPORTS:
                self._choose_ms += raft.settings.quorum_ms
        elif frame[TYPE_AT] == codes.VOTE_REQUEST and self._is_enabled:
            if not self._stuck_ms:
                self._stuck_ms = now_ms + _HOLD_BEATS * raft.settings.heartbeat_ms
            self.is_needed |= now_ms >= self._stuck_ms
        return True

    def on_frame(self, message: "Message", length: int, now_ms: int) -> None:
        """Handle `message`, which is authentic and fresh, and is still in the radio's buffer."""
        raft = self._raft
        kind = message.type
        if not self.is_copy:
            self._in_range |= self._census_bit(message.sender)
        if kind == frame_types.RELAY_REQUEST:
            self._on_request(message.via, now_ms)
        is_stuck = 0 < self._stuck_ms <= now_ms
        if is_stuck and kind == codes.VOTE_REQUEST and now_ms >= self._turn_ms:
            self._take_turn(message, now_ms)
        if raft.id in self.relays and (is_stuck or kind not in _VOTES):
            self.send_copy(length)
        if kind == codes.APPEND:
            # Far nodes choose well only if just those nearer to the leader ack. But nobody asks a
            # node that has yet to join, and the leader needs the far voters to admit it.
            if is_stuck and raft.identity != raft.id:
                self.relays.pop(raft.id, None)
            self._stuck_ms = 0
            if self.is_copy and now_ms >= self._nearby_until_ms:  # relayed unasked
                self._nearby_until_ms = now_ms + _HOLD_BEATS * raft.settings.heartbeat_ms
                self.ack_flags = codes.OUT_OF_RANGE  # until the census has ended
            if self._unheard < _REPORTS and not self._is_ignored(message, now_ms):
                self._choose_ms = None
            self._score = max(0, self._score - 1 + (_COPY_SCORE + 1) * self.is_copy)
            if self._score >= _SCORE_MAX:
                self._score = _SCORE_MAX
                self._need_until_ms = now_ms + _NEED_BEATS * raft.settings.heartbeat_ms
        elif kind == codes.ACK:
            if self.is_copy:
                message.flags |= codes.RELAYED
            elif self._choose_ms is not None and message.dst != raft.id:
                self._consider(message, now_ms)
        elif kind == frame_types.HELLO and message.src == raft.leader:
            self._on_leaders_hello(message)
        elif kind == codes.VOTE and self.is_copy:
            self._await_ms = now_ms + _NEED_BEATS * raft.settings.heartbeat_ms

    def _review(self, now_ms: int) -> None:
        """Run the timers, and decide whether the following frames need attention."""
        raft = self._raft
        beat_ms = raft.settings.heartbeat_ms
        self._review_ms = now_ms + _REVIEW_BEATS * beat_ms
        is_leader = raft.role == codes.LEADER
        if raft.timer_report.at_ms != self._report_ms:
            self._read_report(now_ms)
        if now_ms - self._report_ms > 2 * raft.settings.quorum_ms or is_leader:
            self._unheard = 0
        for node_id in list(self.relays) if self.relays else ():  # no allocation without relays
            if now_ms >= self.relays[node_id] or is_leader and node_id == raft.id:
                del self.relays[node_id]
        self._airtime.copies = len(self.relays)
        if self._is_crowded(now_ms):
            self.via = codes.NOBODY
            self._retry_ms = max(self._retry_ms, now_ms + raft.settings.quorum_ms)
        elif is_leader or self.via == raft.leader or now_ms >= self._need_until_ms:
            self.via = codes.NOBODY
        elif self.via != codes.NOBODY and now_ms >= self._ask_ms:
            self._ask(now_ms)
        is_nearby = now_ms < self._nearby_until_ms
        if not is_nearby or now_ms >= self._census_ms:
            self._end_census(is_nearby, now_ms)
        has_leader = is_leader or now_ms - raft.leader_contact_ms < _REVIEW_BEATS * beat_ms
        if has_leader:
            self._stuck_ms = 0
        if is_leader and now_ms < self._await_ms and not is_settled(raft):
            raft.postpone_step_down(now_ms + raft.settings.quorum_ms)  # its voters seek relay nodes
        if has_leader and self._unheard < _REPORTS:
            self._choose_ms = None
            self.alert_ms = 0 if is_nearby else self._review_ms
        else:
            self.alert_ms = 0

    # The relay node's side.

    def _on_request(self, via: int, now_ms: int) -> None:
        raft = self._raft
        until_ms = now_ms + _HOLD_BEATS * raft.settings.heartbeat_ms
        self._nearby_until_ms = max(self._nearby_until_ms, until_ms)
        self.alert_ms = 0
        can_help = self._is_enabled and raft.role == codes.FOLLOWER and raft.leader != codes.NOBODY
        if via != raft.id or can_help:
            self.relays[via] = until_ms

    def _take_turn(self, request: "Message", now_ms: int) -> None:
        """Decide whether to relay unasked, for as long as a request would hold.

        No node can tell whether it is the missing link. So all of a small cluster relay, but in a
        larger one, chance chooses one or two: more would overload it.
        """
        raft = self._raft
        self._turn_ms = now_ms + _HOLD_BEATS * raft.settings.heartbeat_ms
        configuration, waiting_ids = raft.configuration, self._joining.waiting_ids
        nodes = len(configuration.voters + configuration.learners)
        if nodes:  # new nodes are not in the configuration, but load the channel too
            nodes += sum(not configuration.find(node_id)[0] for node_id in waiting_ids)
        else:  # before it has joined, a node can only guess: the request lists the voters
            nodes = max(len(request.data), *waiting_ids)
        if nodes <= _SMALL or not raft.random_below(1 + nodes - _SMALL):
            self.relays[raft.id] = self._turn_ms

    def send_copy(self, length: int) -> None:
        """Repeat the frame in the radio's buffer. This is a part of `on_frame`."""
        radio, raft = self._radio, self._raft
        frame = radio.frame
        # Two relay nodes that cannot sense each other would otherwise transmit at the same instant.
        radio.sleep_us(raft.random_below(1000 * raft.settings.slot_ms))
        frame[TYPE_AT] += COPY
        # On a board, the buffer has the frame's length, which saves an allocation.
        radio.send(frame if len(frame) == length else memoryview(frame)[:length])
        frame[TYPE_AT] -= COPY

    # The far node's side.

    def _note_original(self, kind: int, now_ms: int) -> None:
        if kind == frame_types.HELLO:
            self._hellos += 1
        elif kind == codes.APPEND:
            self._near_ms = now_ms

    def _is_crowded(self, now_ms: int) -> bool:
        """Return True while we hear the leader ourselves, and many nodes are in handshakes.

        The leader is then probably too busy to hear us, and copies would make that worse.
        """
        settings = self._raft.settings
        self._hellos = self._hellos * 7 // 8
        if self._hellos < _HELLOS_MAX or now_ms - self._near_ms > settings.election_max_ms:
            self._calm_ms = now_ms
        return 0 < now_ms - self._calm_ms < _PATIENCE_BEATS * settings.heartbeat_ms

    def _read_report(self, now_ms: int) -> None:
        """Learn from the leader's report whether it receives our acks, and how."""
        raft = self._raft
        self._report_ms = raft.timer_report.at_ms
        until_ms = now_ms + _NEED_BEATS * raft.settings.heartbeat_ms
        unheard = 0
        for peer, kind, _ in member_timers.records(raft.timer_report):
            if kind == member_timers.RELAYED:
                self._nearby_until_ms = until_ms
                if peer == raft.identity:
                    self._need_until_ms = until_ms
                    if self.via == codes.NOBODY:
                        unheard = _REPORTS  # do not rely on another node's request
            elif peer == raft.identity and kind != member_timers.CAUGHT_UP:
                unheard = self._unheard + 1
        self._unheard = unheard

    def _is_ignored(self, append: "Message", now_ms: int) -> bool:
        """Return True if this node has no identity, and the leader seems not to hear it.

        Reports list only members. A leader that is new, or is admitting other nodes, needs time.
        """
        raft = self._raft
        if raft.identity != raft.id:
            return False
        is_admitting = any(kind == codes.CONFIGURATION for _, kind, _ in append.entries)
        if is_admitting or append.term != self._term:
            self._term, self._ignored_ms = append.term, now_ms + 2 * raft.settings.quorum_ms
        return now_ms > max(self._ignored_ms, self._replica.started_ms + raft.settings.bootstrap_ms)

    def _on_leaders_hello(self, hello: "Message") -> None:
        """Ask for no relay if the leader echoes a frame of ours: it is in range, and only busy.

        A leader that reads our acks too late reports us as silent, but also challenges us.
        """
        own_echo = find_echo(hello, self._peers.codec)
        if own_echo is not None and own_echo[0] and not self.is_copy:
            self._unheard = 0

    def _consider(self, ack: "Message", now_ms: int) -> None:
        """Choose the sender of `ack` as our relay node, unless a better one may still turn up."""
        settings = self._raft.settings
        assert self._choose_ms is not None
        if now_ms - self._retry_ms > 4 * settings.quorum_ms:
            self._tries = 0
            self._tried = ()
        if ack.src == self.via or ack.src in self._tried:
            rank = 3  # it has not helped
        else:
            # Prefer a node that relays anyway, then one that is in range of the leader.
            is_spare = len(self.relays) > (self.via in self.relays) and ack.src not in self.relays
            rank = is_spare + (ack.rssi == 0)
        if (
            now_ms
            < max(self._choose_ms, self._retry_ms) + rank * _RANK_BEATS * settings.heartbeat_ms
        ):
            return
        if ack.src in self._tried:
            self._tried = ()
        self._tried += (ack.src,)
        self._tries = min(self._tries + 1, _BACKOFF_MAX)
        self._retry_ms = now_ms + (settings.election_max_ms << self._tries)
        self._need_until_ms = now_ms + _HOLD_BEATS * settings.heartbeat_ms
        self._unheard = 0
        self.via, self.ack_flags = ack.src, codes.OUT_OF_RANGE  # until the census has ended
        self._ask(now_ms)

    def _ask(self, now_ms: int) -> None:
        raft = self._raft
        self._ask_ms = now_ms + _ASK_BEATS * raft.settings.heartbeat_ms
        self._replica.send(frame_types.RELAY_REQUEST, codes.EVERYONE).via = self.via
        self._on_request(self.via, now_ms)

    def _census_bit(self, sender: int) -> int:
        """Return the bit of `sender` in `_in_range`, or 0 if that is set or it is not a voter."""
        voters = self._raft.configuration.voters
        return 1 << voters.index(sender) & ~self._in_range if sender in voters else 0

    def _end_census(self, is_valid: bool, now_ms: int) -> None:
        """Decide whether the voters in range could elect this node, and begin to count anew."""
        raft = self._raft
        votes = 1 + bit_count(self._in_range)
        self._in_range = 0
        self.ack_flags = (
            codes.OUT_OF_RANGE if is_valid and votes < raft.configuration.majority else 0
        )
        self._census_ms = now_ms + raft.settings.quorum_ms
