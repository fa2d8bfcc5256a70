"""Protection from replay: a frame counts only if its sender has sent it just now.

A frame's tag shows who made it, not when: somebody may have recorded the frame, and play it back.
So each frame carries its sender's clock (`seq`), and a node has to know how that clock relates to
its own. It knows once the sender has echoed it: a HELLO repeats the `seq` of frames that its sender
has heard, and may ask their senders to answer.

    stranger                                           we
        | -- any frame, at 7100 of its clock -----------> |  rejected: unverified
        | <-- HELLO at 500 of ours: echo 7100, answer! -- |
        | -- HELLO at 7130: echo 500 -------------------> |  verified from now on

Nobody can echo a frame before it was sent. So the stranger's clock is at most 6630 ahead of ours,
and that limits the age of everything that it sends. A frame is accepted if it is newer than the
last one, and at most `late_ms` old: 2 s if a client has sent it or receives it.

A node may hear a peer that cannot hear it. Its questions then stay unanswered, so it asks other
nodes to repeat them. The peer's answer echoes such a witness, whose clock the node knows: that
limits the age of the answer just as well (an indirect echo).

Any unverified frame may be a recording. So the HELLOs that such frames cause have a rate limit:
_BURST at once, then one every _INTERVAL_MS.

    data of a HELLO   id u8, epoch u24, asks u8, seq u32 for each echo

`asks` is 0, 1 (answer!) or 2 (answer, and others, repeat this question!). `seq` 0 echoes no frame:
it is only a question. Then epoch 0 stands for any epoch.
"""

from struct import pack, unpack_from

from raftnow.raft import message as codes
from raftnow.raft.message import const

_ECHO = "<BHBBI"
_ECHO_SIZE = const(9)
_ECHOES_MAX = const(23)  # as many as fit into a HELLO
_CAPACITY = const(28)  # 20 nodes and 8 clients
_CLIENT_LATE_MS = const(2000)  # between a client and a node, there may be a slow network
_VERIFIED_MS = const(600_000)  # then crystals that differ by 100 ppm are 60 ms apart
_JITTER_MS = const(30)
_PAUSE_MS = const(50)  # between two HELLOs
_INTERVAL_MS = const(400)
_BURST = const(7)
_TRIES = const(5)  # this part of a burst may be used to repeat unanswered questions
_ASKS_OTHERS = const(2)

# Fields of a verified peer. It is a list, which takes less memory than an object.
_EPOCH = const(0)
_NEWEST_SEQ = const(1)  # of the frames that were accepted
_AHEAD_MS = const(2)  # how far its clock is ahead of ours, at most
_VERIFIED_AT_MS = const(3)  # our clock when that was proven

# Fields of an echo that waits for our next HELLO.
_SEQ = const(0)
_ASKS = const(1)


def echo(message, asks=False):
    """What a HELLO says about `message`, which was heard; `asks`: its sender is to answer."""
    return _pack(message.src, message.epoch, asks, message.seq)


def _pack(src, epoch, asks, seq):
    return pack(_ECHO, src, epoch & 0xFFFF, epoch >> 16, asks, seq)


def _unpack(data: bytes):
    """Yield (id, epoch, asks, seq) of each echo in the data of a HELLO."""
    for at in range(0, len(data) - _ECHO_SIZE + 1, _ECHO_SIZE):
        src, low, high, asks, seq = unpack_from(_ECHO, data, at)
        yield src, low | high << 16, asks, seq


def find_echo(hello, codec):
    """(seq, asks) that `hello` has for the station of `codec` in its current epoch, None if it has
    nothing. `seq` is 0 if it only asks."""
    found = None
    for src, epoch, asks, seq in _unpack(hello.data):
        if src == codec.src and (epoch == codec.epoch or epoch == seq == 0):
            found = (seq, asks) if found is None else (max(seq, found[0]), asks or found[1])
    return found


def _newest_sent_ms(peer: list) -> int:
    """The earliest time on our clock at which the newest accepted frame of `peer` was sent."""
    return peer[_NEWEST_SEQ] - peer[_AHEAD_MS]


def _is_recent(peer: "list | None", clock_ms: int) -> bool:
    """False if there is no such `peer`, or if it is time to verify it again."""
    return peer is not None and clock_ms - peer[_VERIFIED_AT_MS] < _VERIFIED_MS // 2


class Peers:
    """The stations that are verified, and our next HELLO.

    `codec`: our own, whose clock counts; `late_ms`: see above; `random_below(n)`."""

    def __init__(self, codec, late_ms, random_below):
        self._codec = codec
        self._late_ms = late_ms
        self._random_below = random_below
        self._epoch = codec.epoch
        self._verified = {}  # sender -> peer, at most _CAPACITY; only `_verify` adds
        self._forgotten_seq = -1  # a HELLO that echoes no later frame may have been accepted before
        self._echoes = {}  # (id, epoch) -> echo, at most _ECHOES_MAX; only `_add_echo` adds
        self._offered = 0  # echoes that have competed for our next HELLO
        self.due_ms = None  # when our next HELLO has to leave, None: nobody waits for it
        self._is_hello_forced = False  # our next HELLO leaves even without an echo
        self._is_exempt = False  # no recording can have caused it: the rate limit does not apply
        self._sent_seq = 0  # of our last HELLO
        self._next_ms = 0  # earliest time of our next HELLO
        self._refilled_ms = 0  # the rate limit allows a whole burst again from then on
        self._witnesses_until_ms = 0  # we have asked for witnesses, and take indirect echoes

    def drop_reason(self, message, now_ms, asks=True):
        """Why `message`, an authentic frame, does not count: "replay" or "unverified". None if it
        counts. With `asks`, our next HELLO asks an unverified sender to answer."""
        if self._epoch != self._codec.epoch:  # our own clock has started again
            self._epoch = self._codec.epoch
            self._verified.clear()
            self._forgotten_seq = -1
            self._sent_seq = 0
        peer = self._peer_of(message)
        if peer is not None and message.seq <= peer[_NEWEST_SEQ]:
            return "replay"
        clock_ms = self._codec.clock(now_ms)
        has_echoes = message.type == codes.HELLO or message.type == codes.ANNOUNCE
        found = find_echo(message, self._codec) if has_echoes else None
        if has_echoes:
            self._verify_by_echo(message, found, now_ms)
            peer = self._peer_of(message)
        is_fresh = peer is not None and self._accept(message, peer, clock_ms)
        if found is not None:
            seq, is_asked = found
            if is_asked and not 0 < seq < self._sent_seq:  # else our last HELLO is on its way
                self._echo(message, now_ms, False, is_fresh)
        if is_fresh and message.type == codes.HELLO:
            self._repeat_questions(message, now_ms)
        if asks and not (is_fresh and _is_recent(peer, clock_ms)):
            self._echo(message, now_ms, True, False)
        return None if is_fresh else "unverified"

    def _peer_of(self, message) -> "list | None":
        peer = self._verified.get(message.sender)
        return peer if peer is not None and peer[_EPOCH] == message.epoch else None

    def _find(self, src: int, epoch: int) -> "list | None":
        """The verified peer that an echo names."""
        for sender in self._verified:
            if sender & 0xFF == src and self._verified[sender][_EPOCH] == epoch:
                return self._verified[sender]
        return None

    def _late(self, message):
        is_far = message.src >= codes.FIRST_CLIENT_ID or self._codec.src >= codes.FIRST_CLIENT_ID
        return _CLIENT_LATE_MS if is_far else self._late_ms

    def _accept(self, message, peer: list, clock_ms: int) -> bool:
        """Accept `message`, a new frame of `peer`, if it is fresh; return whether it is."""
        age_ms = clock_ms - message.seq + peer[_AHEAD_MS]
        late_ms = self._late(message)
        if age_ms > late_ms or clock_ms - peer[_VERIFIED_AT_MS] >= _VERIFIED_MS:
            return False
        if age_ms < -late_ms:  # one of the clocks has jumped
            self._forget(message.sender, clock_ms)
            return False
        if age_ms < 0:  # no frame arrives before it is sent: the peer's clock has gained on ours
            peer[_AHEAD_MS] -= age_ms
        peer[_NEWEST_SEQ] = message.seq
        return True

    def _forget(self, sender: int, clock_ms: int) -> None:
        """Forget a peer. The HELLOs that were accepted from it must not verify it again."""
        accepted_ms = min(clock_ms, _newest_sent_ms(self._verified.pop(sender)) + _CLIENT_LATE_MS)
        self._forgotten_seq = max(self._forgotten_seq, accepted_ms)

    # Verification.

    def _verify_by_echo(self, message, found: "tuple | None", now_ms: int) -> None:
        """Verify the sender of `message` if it echoes us (`found`), or else a witness."""
        if found is not None and found[0]:
            self._verify(message, found[0], found[0], now_ms)
        elif now_ms < self._witnesses_until_ms:
            clock_ms = self._codec.clock(now_ms)
            for src, epoch, _, seq in _unpack(message.data):
                witness = self._find(src, epoch)
                if witness and _is_recent(witness, clock_ms) and 0 < seq <= witness[_NEWEST_SEQ]:
                    # The proof is as old as the witness's: peers must not renew each other's.
                    after_ms = seq - witness[_AHEAD_MS]
                    self._verify(message, after_ms, witness[_VERIFIED_AT_MS], now_ms)

    def _verify(self, message, after_ms: int, proven_ms: int, now_ms: int) -> None:
        """`message` was made after `after_ms`, by a proof from `proven_ms`; both on our clock."""
        clock_ms = self._codec.clock(now_ms)
        late_ms = self._late(message)
        if clock_ms - after_ms > late_ms:
            return  # it may be a recording
        verified = self._verified
        peer = verified.get(message.sender)
        ahead_ms = message.seq - after_ms
        if peer is None:
            if after_ms <= self._forgotten_seq:
                return
            if len(verified) == _CAPACITY:
                self._forget(self._least_recent(), clock_ms)
        elif peer[_EPOCH] != message.epoch:
            # Epochs only grow, except on a node without a journal, or whose flash was erased.
            is_next = message.epoch > peer[_EPOCH] and message.incarnation > 0
            if not is_next and after_ms <= _newest_sent_ms(peer) + late_ms:
                return  # it may be from an earlier boot
        peer = self._peer_of(message)
        # Keep the known offset if it is recent and tighter, and this frame does not refute it.
        is_tighter = peer is not None and message.seq - clock_ms <= peer[_AHEAD_MS] <= ahead_ms
        if not (is_tighter and _is_recent(peer, clock_ms)):
            verified[message.sender] = [message.epoch, message.seq - 1, ahead_ms, proven_ms]
            self._refilled_ms -= _INTERVAL_MS  # a handshake that was needed is free
        self._echoes.pop((message.src, message.epoch), None)
        self._echoes.pop((message.src, 0), None)
        if not self._echoes and not self._is_hello_forced:
            self.due_ms = None
            self._is_exempt = False

    def _least_recent(self) -> int:
        return min(self._verified, key=lambda sender: _newest_sent_ms(self._verified[sender]))

    def _repeat_questions(self, hello, now_ms: int) -> None:
        """Be a witness for the sender of `hello`, if it needs one for a frame that is fresh."""
        since_ms = self._codec.clock(now_ms) - self._late_ms
        for src, epoch, asks, seq in _unpack(hello.data):
            peer = self._find(src, epoch) if asks == _ASKS_OTHERS and seq else None
            if peer is not None and seq - peer[_AHEAD_MS] >= since_ms:
                self._add_echo(src, epoch, 0, True, True)
                self.answer(hello, now_ms)

    # Our next HELLO.

    def answer(self, message, now_ms):
        """Echo `message`, a fresh frame, in our next HELLO: that verifies us for its sender."""
        self._echo(message, now_ms, False, True)

    def ask(self, member, now_ms):
        """Ask node `member` (id) for a HELLO."""
        self._add_echo(member, 0, 0, True, False)
        self._schedule(now_ms, False)

    def schedule_hello(self, now_ms):
        """Send a HELLO soon, even if there is nothing to echo."""
        self._is_hello_forced = True
        self._schedule(now_ms, True)

    def _echo(self, message, now_ms: int, asks: bool, is_exempt: bool) -> None:
        self._add_echo(message.src, message.epoch, message.seq, asks, is_exempt)
        # Nodes that were all asked do not answer together. A single answer is not delayed.
        is_one_of_many = message.dst == codes.EVERYONE and self._codec.src < codes.FIRST_CLIENT_ID
        self._schedule(now_ms, is_exempt, _JITTER_MS if is_one_of_many else 0)

    def _add_echo(self, src: int, epoch: int, seq: int, asks: bool, is_exempt: bool) -> None:
        """If there are more echoes than fit, a random sample of them stays (reservoir sampling), so
        the timing of recordings does not matter. An exempt echo always gets in."""
        echoes = self._echoes
        echoed = echoes.get((src, epoch))
        if echoed is not None:
            # An old frame that is played back must not hide a newer one.
            echoed[_SEQ] = max(echoed[_SEQ], seq)
            echoed[_ASKS] = echoed[_ASKS] or asks
            return
        self._offered += 1
        if len(echoes) == _ECHOES_MAX:
            slot = self._random_below(_ECHOES_MAX if is_exempt else self._offered)
            if slot >= _ECHOES_MAX:
                return
            del echoes[list(echoes)[slot]]
        echoes[src, epoch] = [seq, asks]

    def _schedule(self, now_ms: int, is_exempt: bool, spread_ms: int = 0) -> None:
        at_ms = max(now_ms, self._next_ms)
        if is_exempt:
            self._is_exempt = True
        else:
            at_ms = max(at_ms, self._refilled_ms - (_BURST - 1) * _INTERVAL_MS)
        if self.due_ms is None or at_ms + spread_ms < self.due_ms:
            self.due_ms = at_ms + (self._random_below(spread_ms) if spread_ms else 0)

    def fill(self, hello, now_ms):
        """Put the echoes into `hello`, which leaves now. Returns (id, epoch) of the stations whose
        frames it echoes."""
        echoes, self._echoes = self._echoes, {}
        if echoes and not self._is_exempt:
            # A caller may send before `due_ms`. That must not delay later HELLOs without limit.
            spent_ms = max(0, self._refilled_ms - now_ms) + _INTERVAL_MS
            self._refilled_ms = now_ms + min(spent_ms, _BURST * _INTERVAL_MS)
        is_unanswered = self._refilled_ms - now_ms > (_TRIES - 1) * _INTERVAL_MS
        if is_unanswered:
            self._witnesses_until_ms = now_ms + _INTERVAL_MS
        question = _ASKS_OTHERS if is_unanswered else 1
        hello.data = b"".join(
            [
                _pack(src, epoch, question if asks else 0, seq)
                for (src, epoch), (seq, asks) in echoes.items()
            ]
        )
        if len(echoes) == 1:
            one = hello.data[0]
            if one >= codes.FIRST_CLIENT_ID or self._codec.src >= codes.FIRST_CLIENT_ID:
                hello.dst = one  # other nodes need not listen to it
        self._sent_seq = self._codec.clock(now_ms)
        self._is_hello_forced = self._is_exempt = False
        self._offered = 0
        self.due_ms = None
        self._next_ms = now_ms + _PAUSE_MS
        for (src, epoch), (_, asks) in echoes.items():
            if asks and not is_unanswered:  # ask again, unless it answers before
                self._add_echo(src, epoch, 0, True, False)
                self._schedule(now_ms, False)
        return [who for who in echoes if echoes[who][_SEQ]]
