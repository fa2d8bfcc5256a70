"""Raft cores without radio, flash or clock: the test delivers messages and advances time.

Runs on CPython and on MicroPython.
"""

from collections import namedtuple

from raftnow.firmware.auth import FrameSealer
from raftnow.firmware.frame_types import new_codec
from raftnow.firmware.node.voters import adjust_voters
from raftnow.firmware.store.kvstore import KeyValueStore, delete_command, set_command
from raftnow.raft.broadcast.acks import reply_if_due
from raftnow.raft.core import Raft
from raftnow.raft.membership import change, change_role
from raftnow.raft.proposals import Proposals
from raftnow.raft.reads import ReadQueue
from raftnow.raft.settings import Settings
from raftnow.raft.state.snapshot_data import Snapshot
from raftnow.raft.wire.configuration import Configuration
from raftnow.raft.wire.framing import FRAME_MAX, TYPE_AT
from raftnow.raft.wire.message import (
    ACK,
    APPEND,
    EVERYONE,
    FORWARD,
    LEADER,
    LEARNER,
    LINEARIZABLE,
    READ,
    READ_INDEX,
    RENEW,
    RESULT,
    SNAPSHOT,
    VOTER,
    Message,
    identity,
)
from raftnow.tools.sim.hardware.memory_storage import MemorySpool

SECRET = b"0123456789abcdef"
# Longer than any timeout or lease grant.
LONG_MS = 1000

# When each Network starts. run.py may override it.
begin_ms = 0

# One frame on its way to one receiver.
Delivery = namedtuple("Delivery", ("src", "dst", "frame"))


def raises(error, function, *arguments, **keywords):
    """Assert that the call raises `error`, and return the exception."""
    try:
        function(*arguments, **keywords)
    except error as caught:
        return caught
    raise AssertionError("no %s was raised" % error.__name__)


def store_with(values, store=None):
    """Return `store`, or a new KeyValueStore, with exactly the contents `values`.

    `values` is a dict, or a list of the values for keys 0, 1, 2, ...
    """
    if store is None:
        store = KeyValueStore()
    if not isinstance(values, dict):
        values = dict(enumerate(values))
    for key, _ in store.items():
        store.apply(delete_command(key))
    for key in values:
        store.apply(set_command(key, values[key]))
    return store


def identity_of(node_id):
    """Return the identity of the first incarnation of `node_id`."""
    return identity(node_id, 1)


def make_message(type, src, term=0, **fields):
    """Return a broadcast Message from the first incarnation of node `src`."""
    message = Message()
    message.type = type
    message.src = src
    message.term = term
    message.dst = EVERYONE
    message.incarnation = 1
    message.dst_incarnation = 1
    message.epoch = 1
    for field in fields:
        setattr(message, field, fields[field])
    message.sender = identity(src, message.incarnation)
    return message


def voters_of(ids):
    """Return a Configuration of these voters. Incarnations are 1, and chip ids equal node ids."""
    return Configuration([(node_id, 1, VOTER, node_id) for node_id in ids])


def data_of(snapshot):
    return bytes(snapshot.read(0, snapshot.size))


def new_core(node_id, configuration, settings=None, random_below=lambda n: 0):
    """Return a Raft core with an empty store, in its first incarnation and epoch."""
    store = KeyValueStore()
    settings = settings or Settings()
    return Raft(node_id, 1, configuration, store, MemorySpool(), settings, random_below, 1)


def drain(raft, *fields):
    """Empty the outbox of `raft`, and return a tuple of these fields for each message."""
    rows = []

    def note(message):
        rows.append(tuple([getattr(message, field) for field in fields]))

    raft.outbox.drain(note, is_durable=True)
    return rows


class Member:
    """One Raft core and its durable state."""

    def __init__(self, node_id, voters, durable=None, settings=None):
        self.durable = durable or {"term": 0, "vote": 0, "entries": [], "snapshot": None}
        # Each node gets a different fixed number in place of a random one, so that the election
        # timeouts differ.
        self.raft = new_core(node_id, voters_of(voters), settings, lambda n: (37 * node_id) % n)
        saved = self.durable
        self.raft.restore(saved["term"], saved["vote"], saved["entries"], saved["snapshot"])
        self.proposals = Proposals(self.raft)
        self.reads = ReadQueue(self.raft)
        self.codec = new_codec(
            cluster=1, sealer=FrameSealer(SECRET), src=node_id, incarnation=1, epoch=1
        )
        self.applied = []

    def save(self):
        """Copy the core's term, vote, log and snapshot to `durable`, as a journal write would."""
        raft = self.raft
        ready = raft.ready()
        # Keep the saved snapshot, unless the core has a new one to save.
        snapshot = self.durable["snapshot"]
        if ready is not None and ready.snapshot is not None:
            snapshot = Snapshot(
                ready.snapshot.index, ready.snapshot.term, [data_of(ready.snapshot)]
            )
        first_index = 1 if snapshot is None else snapshot.index + 1
        entries = [raft.log.entry(i) for i in range(first_index, raft.log.last_index + 1)]
        self.durable = {
            "term": raft.term,
            "vote": raft.vote,
            "entries": entries,
            "snapshot": snapshot,
        }
        raft.saved()


class Network:
    """Raft cores with ids 1..n.

    By default, all followers ack immediately; with `scheduled_acks` they follow the ack schedule,
    as real nodes do.

    Attributes:
        initial_voters: The ids of the nodes that the cluster began with.
        node_ids: The ids of all nodes, including learners that have joined later.
        frames: The Deliveries in flight, oldest first.
        cut: The (src, dst) links that drop all frames.
        drop: None, or a function (dst, frame) that returns True to drop that delivery.
        sent_results: The (request, code, index) of each RESULT that was sent.
        sent_outputs: The payload of each RESULT that was sent.
    """

    def __init__(self, n=3, settings=None, scheduled_acks=False):
        self.settings = settings or Settings()
        self.scheduled_acks = scheduled_acks
        self.initial_voters = range(1, n + 1)
        self.node_ids = list(self.initial_voters)
        self.now_ms = begin_ms
        self.members = {}
        self.frames = []
        self.decoder = new_codec(
            cluster=1, sealer=FrameSealer(SECRET), src=0, incarnation=1, epoch=1
        )
        self.cut = set()
        self.drop = None
        self.sent_results = []
        self.sent_outputs = []
        for node_id in self.node_ids:
            self._start_member(node_id, durable=None)

    def _start_member(self, node_id, durable):
        # A node that joins later starts without a configuration.
        voters = self.initial_voters if node_id in self.initial_voters else []
        self.members[node_id] = Member(node_id, voters, durable, self.settings)
        self.members[node_id].raft.start(self.now_ms)

    def __getitem__(self, node_id):
        return self.members[node_id].raft

    def crash(self, node_id):
        """Simulate a power cut and restart: only durable state survives."""
        self._start_member(node_id, self.members[node_id].durable)

    def answer(self, node_id):
        """Make `node_id` queue its pending ack or vote now."""
        ack_state = self[node_id].ack_state
        has_pending_reply = ack_state.due_ms is not None or ack_state.wait_ms is not None
        if has_pending_reply:
            ack_state.wait_ms = 0
            reply_if_due(self[node_id])

    def flush(self, node_id):
        """Do the driver's work for one member: persist, send, apply."""
        member = self.members[node_id]
        # Send a vote at once. Send an ack at once too, unless `scheduled_acks` makes it wait for
        # its slot.
        if member.raft.ack_state.vote or not self.scheduled_acks:
            self.answer(node_id)
        # Applying an entry can cause more work, so repeat until nothing more is applied.
        applied_index = None
        while applied_index != member.raft.applied_index:
            applied_index = member.raft.applied_index
            self._save_send_and_apply(node_id, member)

    def _save_send_and_apply(self, node_id, member):
        member.proposals.tick()
        member.reads.tick()
        if member.raft.ready() is not None:
            member.save()
        member.raft.send(lambda message: self._transmit(node_id, message))

        def on_applied(index, entry, result):
            term, _, _ = entry
            member.applied.append((index, term))
            member.proposals.on_applied(index, entry, result)

        member.raft.apply(on_applied)

        # The applied entries may complete reads, and may have results to send.
        member.reads.tick()
        member.raft.send(lambda message: self._transmit(node_id, message))
        member.raft.send_chunks(lambda message: self._transmit(node_id, message))

    def _transmit(self, src, message):
        """Encode `message`, and put the frame in flight to each node that would receive it."""
        buf = bytearray(FRAME_MAX)
        if message.type == APPEND:
            seq_of_this_frame = self.members[src].codec.seq + 1
            self[src].note_append_sent(seq_of_this_frame)
            if not self.scheduled_acks:
                # Ask every member for an ack.
                message.ack_mask = (1 << len(self[src].configuration.members)) - 1
        elif message.type == RESULT:
            self.sent_results.append((message.request, message.code, message.index))
            self.sent_outputs.append(message.data)
        length = self.members[src].codec.encode(message, buf)
        frame = bytes(buf[:length])

        # Nodes also use the acks and snapshot chunks that are addressed to others.
        is_overheard = message.type in (ACK, SNAPSHOT)
        for dst in self.node_ids:
            if dst == src or (src, dst) in self.cut:
                continue
            if message.dst in (dst, EVERYONE) or is_overheard:
                self.frames.append(Delivery(src, dst, frame))

    def read(self, frame):
        """Decode `frame` into a Message."""
        message = Message()
        # `decode` fills in `message`. It returns None, or the reason for dropping the frame.
        assert self.decoder.decode(frame, len(frame), message) is None
        return message

    def deliver(self, dst, frame):
        """Deliver one frame to `dst` and process the resulting work."""
        if self.drop is not None and self.drop(dst, frame):
            return
        message = self.read(frame)
        self[dst].step(message, self.now_ms)
        if message.type == FORWARD:
            self.members[dst].proposals.on_forward(message)
        elif message.type in (READ, RENEW):
            self.members[dst].reads.on_read(message)
        elif message.type == READ_INDEX:
            self.members[dst].reads.on_read_index(message)
        self.flush(dst)

    def deliver_next(self):
        """Deliver the oldest frame in flight."""
        _, dst, frame = self.frames.pop(0)
        self.deliver(dst, frame)

    def deliver_all(self, frames):
        """Deliver each (src, dst, frame) of `frames`, but not the responses to them."""
        for _, dst, frame in frames:
            self.deliver(dst, frame)

    def deliver_round(self):
        """Deliver the frames in flight, but not the responses to them."""
        self.deliver_all(self.take())

    def take(self):
        """Remove the frames in flight, and return them."""
        frames = self.frames
        self.frames = []
        return frames

    def take_for(self, dst):
        """Remove all frames in flight, and return the Deliveries to `dst`."""
        return [delivery for delivery in self.take() if delivery.dst == dst]

    def in_flight(self, kind):
        """Return the Deliveries in flight whose frame is of type `kind`."""
        return [delivery for delivery in self.frames if delivery.frame[TYPE_AT] == kind]

    def settle(self):
        """Deliver frames until none is in flight."""
        for _ in range(1000):
            if not self.frames:
                return
            self.deliver_next()
        raise AssertionError("the members never stop sending")

    def wait(self, ms):
        """Advance all clocks by `ms` without firing timers."""
        self.now_ms += ms
        for node_id in self.node_ids:
            self[node_id].now_ms = self.now_ms

    def tick(self, ms, only=None):
        """Advance time by `ms` and tick all nodes, or those in `only`. Deliver no frames."""
        self.now_ms += ms
        for node_id in self.node_ids:
            if only is None or node_id in only:
                self[node_id].tick(self.now_ms)
                self.flush(node_id)

    def run(self, ms, only=None):
        """Tick as `tick` does, and then deliver frames until none is in flight."""
        self.tick(ms, only)
        self.settle()

    def elect(self, node_id):
        """Let all timeouts expire, then elect `node_id` leader of a new term."""
        self.now_ms += LONG_MS
        self[node_id].election.due_ms = self.now_ms
        self.run(0, only=[node_id])
        # A sole voter has now persisted its vote, but needs one more step to become leader.
        self.tick(0, only=[node_id])
        assert self[node_id].role == LEADER, "no majority for %d" % node_id
        self.replicate(node_id)

    def win_election(self, node_id, *helpers):
        """Elect `node_id` with the votes of `helpers` (default: all), but deliver no acks."""
        self.now_ms += LONG_MS
        self[node_id].election.due_ms = self.now_ms
        self.tick(0, only=[node_id])
        while self[node_id].role != LEADER:
            _, dst, frame = self.frames.pop(0)
            is_helper = not helpers or dst in helpers
            if dst == node_id or is_helper:
                self.deliver(dst, frame)
        self.frames.clear()

    def write(self, node_id, command):
        """Propose at leader `node_id`, and let it commit."""
        index = self[node_id].propose(command)
        self.flush(node_id)
        self.replicate(node_id)
        return index

    def start_read(self, node_id, level=LINEARIZABLE):
        """Start a read, and return a list that later receives (code, value of key 0)."""
        answers = []

        def done(code):
            answers.append((code, self[node_id].state_machine.get(0)))

        self.members[node_id].reads.begin(done, level)
        self.flush(node_id)
        return answers

    def run_heartbeats(self, leader, rounds=4, ms=50):
        """Run `rounds` heartbeat intervals in which only the timers of `leader` fire."""
        for _ in range(rounds):
            self.now_ms += ms
            self[leader].set_time(self.now_ms)
            if self[leader].role == LEADER:
                # The core never adjusts the voters by itself. On a node, the firmware does.
                adjust_voters(self[leader])
            self[leader].tick(self.now_ms)
            for node_id in self.node_ids:
                self[node_id].now_ms = self.now_ms
                self.flush(node_id)
            self.settle()

    def isolate(self, *nodes):
        """Partition `nodes` from the other nodes."""
        side = {node_id: node_id in nodes for node_id in self.node_ids}
        self.cut = {(a, b) for a in side for b in side if side[a] != side[b]}

    def heal(self):
        """Restore all links."""
        self.cut = set()

    def join(self, leader, node_id):
        """Start `node_id`, and have `leader` add it as a learner."""
        self.node_ids.append(node_id)
        self._start_member(node_id, durable=None)
        change(self[leader], node_id, incarnation=1, role=LEARNER, chip_id=node_id)
        self.run_heartbeats(leader)
        assert self[node_id].configuration.contains(identity_of(node_id))

    def change_role(self, leader, member, role):
        """Change the role of `member` at `leader`, and replicate the change."""
        index = change_role(self[leader], member, role)
        self.flush(leader)
        self.replicate(leader)
        return index

    def replicate(self, node_id):
        """Let leader `node_id` send its new entries, collect acks, and announce the commit."""
        for _ in range(3):
            self[node_id].send_at_ms = self.now_ms
            self.run(0, only=[node_id])

    def entries(self, node_id):
        log = self[node_id].log
        return [log.entry(i) for i in range(log.base_index + 1, log.last_index + 1)]


def with_leader(n=3, settings=None, scheduled_acks=False):
    """Return a Network in which node 1 is the leader."""
    network = Network(n, settings, scheduled_acks)
    network.elect(1)
    return network


def with_committed_write():
    """Return a Network in which node 1 leads term 1, and entry 2 has set key 0 to 5 everywhere."""
    network = with_leader()
    network.write(1, set_command(0, 5))
    assert network[2].commit_index == 2
    return network
