"""`raftnow cluster recover`: one node continues a cluster whose majority is gone for good.

The recovered cluster is a new generation, and on the air it is another cluster
(raft.auth.network_name). The node that continues keeps its log and is the only member at first. All
others are let in as learners, with identities that nobody has had.

The lost nodes may come back after all, and would continue the old generation. So every node
listens for later generations of its cluster. It gives up its own data and joins a later one as soon
as it has proof that this one has a leader (docs/decisions/cluster-generations.md).
"""

from raftnow.firmware.membership.peers import Peers
from raftnow.raft import message as codes
from raftnow.raft.auth import cluster_hash, network_name
from raftnow.raft.membership import Configuration
from raftnow.raft.message import const
from raftnow.raft.wire import EPOCH_MS, FRAME_MAX, Codec

_LATE_MS = const(300)
_HOLD_MS = const(1000)  # time for ten questions and answers
_KNOWN = const(9)  # generations that a node recognises, its own included

# What a frame says about a later generation:
_NOTHING = const(0)
_ASKED = const(1)  # it may be a recording, so we have asked for a new one
_HAS_LEADER = const(2)


def become_only_member(raft, journal, chip):
    """Make `raft`, as restored from `journal`, the only member of a new generation; returns when
    that is durable.

    It keeps its whole log, committed or not: the lost majority may have acknowledged any of it. One
    entry is added, the new configuration. This still lists the old members as removed, so that no
    identity is used again.
    """
    old = raft.configuration
    members = [(m[0], m[1], codes.REMOVED, m[3]) for m in old.members if m[0] != raft.id]
    members.append((raft.id, raft.identity >> 8, codes.VOTER, chip))
    new = Configuration(members)
    raft.log.append((raft.log.last_term, codes.CONFIGURATION, new.encode()))
    raft.find_configuration()
    journal.rewrite(raft.term, raft.vote, raft.snapshot, raft.log)
    raft.saved()


class MustRejoin(Exception):
    """The cluster was recovered without this node: restart, and ask to be let in."""


class LaterGenerations:
    """Notices if cluster `name` was recovered without this node. The other arguments are as the
    driver has them; `channels` may be None."""

    def __init__(self, name, chip, raft, codec, radio, journal, channels):
        self._raft = raft
        self._codec = codec
        self._radio = radio
        self._journal = journal
        self._channels = channels
        self._chip = chip
        first = journal.generation
        self._hashes = [cluster_hash(network_name(name, first + i)) for i in range(1, _KNOWN)]
        self._probe = None  # made when a later generation is first heard: it takes memory

    def on_frame(self, length, now_ms):
        """A frame of another cluster has arrived. Raises MustRejoin, with an empty journal, if it
        proves that a later generation of ours has a leader."""
        cluster = self._radio.frame[2] | self._radio.frame[3] << 8
        if cluster not in self._hashes:
            return
        if self._probe is None:
            self._probe = Probe(self._codec, self._radio, self._chip)
        answer = self._probe.on_frame(cluster, length, self._raft, now_ms)
        if answer == _ASKED and self._channels is not None:
            self._channels.stay(now_ms)
        if answer == _HAS_LEADER:
            self._journal.generation += 1 + self._hashes.index(cluster)
            self._journal.reset(self._codec.src, 0, self._chip)
            raise MustRejoin()


class Probe:
    """Finds out whether a later generation has a leader now. Its frames may be recordings: what
    counts is an answer to a question of ours.

    `codec`, `radio`, `chip`: as the driver has them.
    """

    def __init__(self, codec, radio, chip):
        self._codec = Codec(0, codec.secrets, codec.src, 0, codec.epoch)
        self._radio = radio
        self._out = memoryview(bytearray(FRAME_MAX))
        self._chip = chip
        self._peers = Peers(self._codec, _LATE_MS, lambda n: 0)
        self._has_held_back = False
        self._message = codes.Message()

    def on_frame(self, cluster, length, raft, now_ms):
        """What the radio's frame, whose header names the later generation `cluster`, says about it:
        _NOTHING, _ASKED or _HAS_LEADER."""
        self._codec.cluster = cluster
        message = self._message
        reason = self._codec.decode(self._radio.frame, length, message)
        if reason is not None or message.src >= codes.FIRST_CLIENT_ID:
            return _NOTHING
        if message.type == codes.HELLO and message.state != codes.JOINED:
            return _NOTHING  # it asks, as we do
        if self._peers.drop_reason(message, now_ms) is None and message.type == codes.APPEND:
            return _HAS_LEADER
        if self._peers.due_ms is not None and now_ms >= self._peers.due_ms:
            self._ask(now_ms)
        if not self._has_held_back:
            # Neither vote nor campaign until the answer must have arrived: the members of
            # the old generation could elect a leader. Only once: the frame may be a recording.
            self._has_held_back = True
            if raft.role != codes.LEADER:
                raft.set_time(now_ms)
                raft.withhold_votes(now_ms + _HOLD_MS)
        return _ASKED

    def _ask(self, now_ms):
        """Say HELLO to that generation, as a node that has no identity."""
        codec, hello = self._codec, self._message
        if codec.clock(now_ms) >= EPOCH_MS:
            codec.begin_epoch(now_ms)
        hello.type = codes.HELLO
        hello.dst = codes.EVERYONE
        hello.term = 0
        hello.state = codes.NEW
        hello.chip = self._chip
        self._peers.fill(hello, now_ms)
        codec.now_ms = now_ms
        self._radio.send(self._out[: codec.encode(hello, self._out)])
