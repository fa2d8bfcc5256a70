"""Random frames and notes, as a host might record them, for tests of recordings and history."""

from dataclasses import replace

from raftnow.firmware.auth import SecretRing, cluster_hash
from raftnow.firmware.frame_types import POLL, STATUS, Codec
from raftnow.firmware.store.kvstore import KeyValueStore, set_command
from raftnow.host_ui.client.client import ReceivedFrame
from raftnow.host_ui.model.recording import Note
from raftnow.raft.message import (
    ACK,
    APPEND,
    COMMAND,
    EVERYONE,
    FOLLOWER,
    GRANTED,
    NOOP,
    SUCCESS,
    VOTE,
    VOTE_REQUEST,
)
from raftnow.raft.wire import FRAME_MAX
from rigs.rng import Rng
from tests.portable.network import make_message
from tests.support.random_frames import RandomFrames

CLUSTER = "test"
SECRET = bytes(range(32))
NODES = 5


class RandomRecording:
    """A generator of `ReceivedFrame` and `Note` items; `items(n)` returns the next `n`.

    Nodes elect leaders, commit, restart and go silent, and the radio loses and corrupts frames.
    Arbitrary frames, the host's own polls, and notes are mixed in.
    """

    def __init__(self, seed):
        self._rng = Rng(seed)
        self._frames = RandomFrames(self._rng, cluster_hash(CLUSTER), SECRET)
        secrets = SecretRing(SECRET)
        self._codecs = {n: Codec(cluster_hash(CLUSTER), secrets, n, 1, 1) for n in range(NODES + 1)}
        self._term = 1
        self._leader = 1
        self._log = [(1, NOOP, b"")]
        self._sent = 0
        self._store = KeyValueStore()
        self.now_ms = 5000

    def items(self, count):
        return [self._item() for _ in range(count)]

    def _item(self):
        rng = self._rng
        self.now_ms += rng.pick((0, 0, 1, 3, 10, 50))
        if rng.one_in(60):
            self.now_ms += 2000
        how = rng.below(40)
        if how == 0:
            return Note(self.now_ms, rng.pick((None, 1)), "a note: ♛ %d" % rng.below(9))
        if how == 1:
            return self._received(rng.damaged(self._frames.some())[:FRAME_MAX])
        if how == 2:
            frame = self._frames.some(type=POLL, src=0xE0)
            return ReceivedFrame.by(self._codecs[0], self.now_ms, frame, ours=True)
        if how == 3:
            codec = self._codecs[NODES]
            codec.seq += 1
            header = {"src": NODES, "incarnation": 1, "epoch": codec.epoch, "seq": codec.seq}
            header |= {"term": self._term, "commit_index": 1, "applied_index": 1}
            return self._received(self._frames.some(**header))
        return self._of_node(1 + rng.below(NODES))

    def _of_node(self, node):
        rng = self._rng
        codec = self._codecs[node]
        if rng.one_in(10):
            codec.seq += 1  # a lost frame
        if rng.one_in(100):
            codec.epoch += 1
            codec.seq = 0
        if rng.one_in(60):
            self._term += 1
            self._leader = node
            return self._frame_from(node, VOTE_REQUEST, last_index=self._sent)
        if node == self._leader:
            return self._append(node)
        kind = rng.pick((ACK, ACK, ACK, STATUS, VOTE))
        if kind == VOTE:
            return self._frame_from(node, VOTE, self._leader, flags=GRANTED)
        fields = {"applied_index": self._sent, "digest": self._store.digest()}
        if kind == ACK:
            return self._frame_from(node, ACK, flags=SUCCESS, index=self._sent, heap=9, **fields)
        received = self._frame_from(node, STATUS, commit_index=self._sent, role=FOLLOWER, **fields)
        received.store = self._store.snapshot()
        return received

    def _append(self, node):
        """Commit all entries so far, and append one more."""
        key = self._rng.pick((0, 1, 4, "lamp", "größe"))
        command = set_command(key, self._rng.below(1000))
        self._log.append((self._term, COMMAND, command))
        prev = self._sent
        if prev:
            self._store.apply(self._log[prev][2])
        self._sent += 1
        header = {"prev_index": prev, "prev_term": self._log[prev - 1][0] if prev else 0}
        entries = [self._log[prev]]
        return self._frame_from(node, APPEND, commit_index=prev, entries=entries, **header)

    def _frame_from(self, node, kind, dst=EVERYONE, **fields):
        message = make_message(kind, node, self._term, dst=dst, **fields)
        buf = bytearray(FRAME_MAX)
        return self._received(bytes(buf[: self._codecs[node].encode(message, buf)]))

    def _received(self, frame):
        header = self.now_ms & 0xFFFF, -40, b"\2" * 6
        return ReceivedFrame.by(self._codecs[0], self.now_ms, frame, *header)


def state(model):
    """Return the state of `model` as a string for comparison, without its derived field."""
    return repr(replace(model, silence_ms=None))
