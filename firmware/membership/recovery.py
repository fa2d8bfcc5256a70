"""Disaster recovery: one node continues a cluster that has permanently lost its majority.

`raftnow cluster recover` starts a new generation of the cluster, with a new network name
(raft.auth.network_name). The surviving node keeps its log and is initially the only member. All
other nodes are admitted as learners, with identities that have never been used.

The lost nodes may come back after all, and would continue the old generation. So every node listens
for later generations of its cluster. As soon as it has proof that one has a leader, it discards its
own data and joins that generation (docs/design/decisions/cluster-generations.md).
"""

from raftnow.firmware.membership.peers import Peers
from raftnow.raft import message as codes
from raftnow.raft.auth import cluster_hash, network_name
from raftnow.raft.membership import Configuration
from raftnow.raft.message import const
from raftnow.raft.wire import EPOCH_MS, FRAME_MAX, Codec

_LATE_MS = const(300)
_HOLD_MS = const(1000)  # time for ten challenges and responses
_KNOWN = const(9)  # generations that a node recognises, including its own

# What a frame reveals about a later generation.
_NOTHING = const(0)
_ASKED = const(1)  # it may be a replay, so we have sent a challenge
_HAS_LEADER = const(2)


def become_only_member(raft, journal, chip):
    """Make `raft`, restored from `journal`, the only member of a new generation, durably.

    The entire log is kept, committed or not, because the lost majority may have acknowledged any of
    it. One entry is appended: the new configuration. It lists the old members as removed, so that
    no identity is reused.
    """
    old = raft.configuration
    members = [(m[0], m[1], codes.REMOVED, m[3]) for m in old.members if m[0] != raft.id]
    members.append((raft.id, raft.identity >> 8, codes.VOTER, chip))
    new = Configuration(members)
    raft.log.append((raft.log.last_term, codes.CONFIGURATION, new.encode()))
    raft.find_configuration()
    journal.rewrite(raft.term, raft.vote, raft.pack_snapshot(), raft.log, raft.commit_index)
    raft.saved()


class MustRejoin(Exception):
    """The cluster was recovered without this node, which must restart and join again."""


class LaterGenerations:
    """A detector for a recovery of cluster `name` that happened without this node.

    The other arguments are the driver's objects of the same names. `channels` may be None.
    """

    def __init__(self, name, chip, raft, codec, radio, journal, channels):
        self._raft = raft
        self._codec = codec
        self._radio = radio
        self._journal = journal
        self._channels = channels
        self._chip = chip
        first = journal.generation
        self._hashes = [cluster_hash(network_name(name, first + i)) for i in range(1, _KNOWN)]
        self._probe = None  # created on first contact with a later generation, to save memory

    def on_frame(self, length, now_ms):
        """Examine a frame that carries another cluster's hash.

        Raises:
            MustRejoin: The frame proves that a later generation of our cluster has a leader. The
                journal has been reset.
        """
        cluster = self._radio.frame[2] | self._radio.frame[3] << 8
        if cluster not in self._hashes:
            return
        if self._probe is None:
            self._probe = Probe(self._codec, self._radio, self._chip)
        answer = self._probe.on_frame(cluster, length, self._raft, now_ms)
        if answer == _ASKED and self._channels is not None:
            self._channels.extend_visit(now_ms)
        if answer == _HAS_LEADER:
            self._journal.generation += 1 + self._hashes.index(cluster)
            self._journal.reset(self._codec.src, 0, self._chip)
            raise MustRejoin()


class Probe:
    """A challenge-response check of whether a later generation has a leader now.

    Its frames may be replays, so they count only after their sender has answered our challenge. The
    arguments are the driver's objects of the same names.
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
        """Examine the radio's frame, whose header carries the later generation's hash `cluster`.

        Returns:
            _NOTHING, _ASKED or _HAS_LEADER.
        """
        self._codec.cluster = cluster
        message = self._message
        reason = self._codec.decode(self._radio.frame, length, message)
        if reason is not None or message.src >= codes.FIRST_CLIENT_ID:
            return _NOTHING
        if message.type == codes.HELLO and message.state != codes.JOINED:
            return _NOTHING  # it may be probing, just as we are
        if self._peers.drop_reason(message, now_ms) is None and message.type == codes.APPEND:
            return _HAS_LEADER
        if self._peers.due_ms is not None and now_ms >= self._peers.due_ms:
            self._ask(now_ms)
        if not self._has_held_back:
            # Neither vote nor campaign until the response is due, or the old generation could elect
            # a leader. Do this only once, because the frame may be a replay.
            self._has_held_back = True
            if raft.role != codes.LEADER:
                raft.set_time(now_ms)
                raft.withhold_votes(now_ms + _HOLD_MS)
        return _ASKED

    def _ask(self, now_ms):
        """Send a HELLO to that generation, as a node without an identity."""
        codec, hello = self._codec, self._message
        if codec.clock(now_ms) >= EPOCH_MS:
            codec.begin_epoch(now_ms)
        hello.type = codes.HELLO
        hello.dst = codes.EVERYONE
        hello.term = 0
        hello.state = codes.NEW
        hello.chip = self._chip
        hello.bytes_max = 0  # we need an answer, whatever our settings are
        self._peers.fill(hello, now_ms)
        codec.now_ms = now_ms
        self._radio.send(self._out[: codec.encode(hello, self._out)])
