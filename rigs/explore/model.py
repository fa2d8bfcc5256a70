"""The state space of three real Raft cores. States are bytes, and actions are tuples.

A state consists of each core's volatile and durable state, the frames in flight, the part of the
budget that is used, and the history that the checkers need: each term's leader, and the committed
entries.

There is no clock. Timeouts and failed quorum checks are actions, and nodes never withhold a vote
because of a lease or a restart. So the model allows more behaviours than real nodes have; leases
are tested only in the simulator.

A step mirrors the driver's: one input, then save, send and apply until nothing is left. The power
may be cut between two steps, or within a step just before or after the flash write.
"""

import marshal
from contextlib import suppress
from functools import cache

from raftnow.firmware.store.kvstore import KeyValueStore
from raftnow.host_ui.client.names import TYPE_NAMES
from raftnow.raft.core import Busy, Raft
from raftnow.raft.log import Log
from raftnow.raft.membership import Configuration
from raftnow.raft.message import (
    ACK,
    APPEND,
    CATCH_UP,
    EVERYONE,
    FOLLOWER,
    LEADER,
    NOBODY,
    VOTE,
    VOTE_REQUEST,
    VOTER,
    Message,
    identity,
)
from raftnow.raft.progress import Progress
from raftnow.raft.settings import Settings
from raftnow.tools.sim.checks.safety import SafetyChecks, Seen
from raftnow.tools.sim.hardware.memory_storage import MemorySpool

NODES = (1, 2, 3)
FRAMES_MAX = 4  # in flight at the same time; beyond that, the oldest are lost
_ROUNDS = 4
_EXCHANGES = 6  # a leader must bring a follower up to date within this many round trips
_ALL = (1 << len(NODES)) - 1
_LONG = 1_000_000

# The fields that a core reads in each frame type, except for those about time.
_FIELDS = {
    APPEND: ("prev_index", "prev_term", "commit_index", "durable_index"),
    ACK: ("dst", "flags", "index", "entry_term"),
    VOTE_REQUEST: ("last_index", "last_term", "flags", "data"),
    VOTE: ("flags",),
    CATCH_UP: ("prev_index", "prev_term", "last_index", "last_term"),
}
_WITH_ENTRIES = (APPEND, CATCH_UP)

# The core's attributes that are part of a state. The others are constant, are times, or are derived
# from these. A test checks that none is missing.
_OF_CORE = ("term", "vote", "role", "leader", "commit_index", "sent_index", "earlier_sent_index")
_OF_PROGRESS = ("match_index", "catch_up_index")
_OF_ACK_STATE = ("matched_index", "leader", "leader_commit")


class Broken(Exception):
    """An invariant is violated. The message gives its name and the facts."""


KINDS = ("timeout", "propose", "crash", "duplicate", "beat", "lose_quorum")
PROPOSE = KINDS.index("propose")
CRASH = KINDS.index("crash")


class StateSpace:
    """The transition system. `budget` is {one of KINDS: its most occurrences on a path}."""

    def __init__(self, budget):
        self.budget = tuple(budget.get(kind, 0) for kind in KINDS)
        first = Configuration([(node_id, 1, VOTER, 0) for node_id in NODES])
        settings = Settings(
            snapshot_entries=60_000, log_bytes=1 << 29, window=1 << 20, retransmit_frames=3
        )
        self.cores = {
            node_id: Raft(node_id, 1, first, KeyValueStore(), MemorySpool(), settings, lambda n: 0)
            for node_id in NODES
        }
        for core in self.cores.values():
            core.start(-_LONG)
        self._checker = _StepChecker(self.cores)
        self._message = Message()
        self._seq = 1  # of the AppendEntries that an ack answers
        self._brought_up = set()  # hashes of (leader, follower) that check_progress() has tried
        # For the current step: the frames sent, the flash, and the possible power-cut points.
        self._sent = []
        self._durable = None
        self._cuts = []

    def initial(self):
        """Return the initial state, in which all nodes are new."""
        nodes = tuple((pack(core), (0, NOBODY, ())) for core in self.cores.values())
        return dump((nodes, (), (0,) * len(self.budget), (), ()))

    def actions(self, state):
        """Return the actions that are enabled in `state` (a result of `load`)."""
        nodes, frames, spent, leaders, _ = state
        left = [kind for kind, most, n in zip(KINDS, self.budget, spent, strict=True) if n < most]
        found = []
        blank = [node_id for node_id in NODES if nodes[node_id - 1] == _BLANK_NODE]
        for at, frame in enumerate(frames):
            if at and frames[at - 1] == frame:
                continue
            node_id, content = frame
            if node_id in blank and any(
                (other, content) in frames for other in blank if other < node_id
            ):
                continue  # symmetry: new nodes are interchangeable, so one of them is enough
            found.append(("deliver", frame))
            if "duplicate" in left:
                found.append(("duplicate", frame))
        for node_id in NODES:
            if node_id in blank[1:]:
                continue
            leads = nodes[node_id - 1][0][2] == LEADER
            kinds = ["propose", "beat", "lose_quorum"] if leads else ["timeout"]
            if node_id not in blank:
                kinds.append("crash")
            found += [(kind, node_id) for kind in kinds if kind in left]
        return found

    def successors(self, state, action):
        """Return the possible results of `action`, as [(power cut, state)].

        The power cut is "", "before the write" or "after the write".

        Raises:
            Broken, AssertionError: An invariant is violated.
        """
        nodes, frames, spent, leaders, committed = state
        kind = action[0]
        frames = list(frames)
        self._sent = []
        self._cuts = []
        if kind in KINDS:
            spent = self._spend(spent, kind)
        node_id = action[1]
        if kind in ("deliver", "duplicate"):
            node_id = action[1][0]
            if kind == "deliver":
                frames.remove(action[1])
        before, self._durable = nodes[node_id - 1]
        past = (leaders, committed)
        if kind == "crash":
            packed = self._restarted(node_id, self._durable)
            return [("", self._state(nodes, node_id, packed, frames, [], spent, past, None))]
        core = self.cores[node_id]
        unpack(core, before, self._durable)
        self._act(core, kind, action, spent)
        self._duties(core)
        after = self._state(nodes, node_id, pack(core), frames, self._sent, spent, past, before)
        found = [("", after)]
        if spent[CRASH] < self.budget[CRASH]:
            spent = self._spend(spent, "crash")
            for how, durable, sent in self._cuts:
                self._durable = durable
                packed = self._restarted(node_id, durable)
                cut = self._state(nodes, node_id, packed, frames, sent, spent, past, None)
                found.append((how, cut))
        return found

    def check_progress(self, state):
        """Check that, without further frame loss, each leader brings every follower up to date.

        Raises:
            Broken, AssertionError: It does not.
        """
        nodes = state[0]
        for node_id, leader in enumerate(nodes, 1):
            for other, follower in enumerate(nodes, 1):
                follows = other != node_id and follower[0][0] <= leader[0][0]  # has no higher term
                if leader[0][2] == LEADER and follows:
                    pair = hash((leader, follower))
                    if pair not in self._brought_up:
                        self._bring_up(self.cores[node_id], self.cores[other], leader, follower)
                        self._brought_up.add(pair)

    def _bring_up(self, leader, follower, *states):
        for core, (packed, self._durable) in zip((leader, follower), states, strict=True):
            unpack(core, packed, self._durable)
        known = leader.followers[identity(follower.id, 1)]
        # Worst case: the follower has acked everything, and the last retransmission was lost.
        known.acked_seq = known.matched_seq = known.retransmit_seq = self._seq
        for _ in range(_EXCHANGES):
            self._seq += 1
            leader.note_append_sent(self._seq)
            leader.schedule_send(0)
            self._carry(leader, follower)
            self._carry(follower, leader)
            if known.match_index == leader.log.last_index:
                if _entries(leader) == _entries(follower):
                    break
        else:
            what = "progress: leader %d does not bring node %d up to date in %d exchanges"
            raise Broken(what % (leader.id, follower.id, _EXCHANGES))
        self._duties(leader)  # empty the outbox: these frames do not belong to the next state
        self._seq = 1

    def _carry(self, sender, receiver):
        """Deliver everything that `sender` sends to `receiver` only."""
        self._sent = []
        self._duties(sender)
        for dst, frame in self._sent:
            if dst == receiver.id:
                self._receive(receiver, frame)

    # Steps

    def _receive(self, core, frame):
        message = self._message
        message.type, message.src, message.term, values, entries = frame
        message.dst = EVERYONE if message.type in (APPEND, VOTE_REQUEST) else core.id
        message.acked_seq = self._seq
        message.incarnation = 1
        message.dst_incarnation = 1
        message.sender = identity(message.src, 1)
        for name, value in zip(_FIELDS[message.type], values, strict=True):
            setattr(message, name, value)
        message.lease_grant_ms = 0
        message.ack_mask = _ALL  # all nodes ack; lost acks cover the other cases
        message.entries = list(entries)
        if message.type == VOTE_REQUEST:
            core.leader_contact_ms = -_LONG
        if not core.step(message, 0):
            raise Broken("node %d rejects a frame of another node: %s" % (core.id, frame))

    def _act(self, core, kind, action, spent):
        if kind in ("deliver", "duplicate"):
            self._receive(core, action[1][1])
        elif kind == "timeout":
            core.election_at_ms = 0
        elif kind == "propose":
            with suppress(Busy):
                core.propose(b"%d" % spent[PROPOSE])
        elif kind == "beat":
            core.heartbeat_at_ms = 0
        elif kind == "lose_quorum":
            core.become_follower(core.term, NOBODY)

    def _duties(self, core):
        """Save, send and apply as firmware.node.driver does, and record the power-cut points."""
        outbox = core.outbox
        for _ in range(_ROUNDS):
            if core.ack_state.wait_ms or core.ack_state.due_ms is not None:
                core.ack_state.wait_ms = 0  # no delay is needed: the frame itself may arrive late
            core.tick(0)
            if core.unsaved:
                self._cuts.append(("before the write", self._durable, list(self._sent)))
                self._durable = (core.term, core.vote, _entries(core))
                core.saved()
                self._cuts.append(("after the write", self._durable, list(self._sent)))
            outbox.drain(self._send(core), True)
            core.apply(lambda *_: None)
            if core.deadline_ms() > 0:
                break

    def _send(self, core):
        def send(message):
            values = tuple(getattr(message, name) for name in _FIELDS[message.type])
            entries = tuple(message.entries) if message.type in _WITH_ENTRIES else ()
            frame = (message.type, core.id, message.term, values, entries)
            overheard = message.type == ACK
            for dst in NODES:
                if dst != core.id and (overheard or message.dst in (dst, EVERYONE)):
                    self._sent.append((dst, frame))

        return send

    def _restarted(self, node_id, durable):
        """Return the packed state of a node after a power cut."""
        core = self.cores[node_id]
        unpack(core, _BLANK, durable)
        return pack(core)

    def _spend(self, spent, kind):
        at = KINDS.index(kind)
        return spent[:at] + (spent[at] + 1,) + spent[at + 1 :]

    def _state(self, nodes, node_id, packed, frames, sent, spent, past, before):
        nodes = nodes[: node_id - 1] + ((packed, self._durable),) + nodes[node_id:]
        new = [frame for frame in sent if frame not in frames]
        space = max(0, FRAMES_MAX - len(new))
        frames = tuple(sorted(frames[max(0, len(frames) - space) :] + new))[:FRAMES_MAX]
        if packed != before:
            past = self._checker.step(nodes, node_id, before, *past)
        return nodes, frames, spent, *past


def pack(core):
    """Return a core's volatile state between two steps, as a tuple."""
    followers = tuple((who, _read(f, _OF_PROGRESS)) for who, f in sorted(core.followers.items()))
    evidence = _read(core.ack_state, _OF_ACK_STATE), tuple(sorted(core.ack_state.acks.items()))
    entries = _entries(core)
    return *_read(core, _OF_CORE), entries, tuple(core.granted), followers, evidence


def _read(owner, names):
    return tuple([getattr(owner, name) for name in names])


def _write(owner, names, values):
    for name, value in zip(names, values, strict=False):
        setattr(owner, name, value)


def unpack(core, packed, durable):
    """Restore `core` from the result of `pack` and its durable state. No timer is due."""
    _write(core, _OF_CORE, packed)
    *_, entries, granted, followers, (evidence, acks) = packed
    if packed is _BLANK:
        core.term, core.vote, entries = durable
    core.log = log = Log()
    for entry in entries:
        log.append(entry)
    log.saved()
    core.applied_index = core.commit_index
    core.unsaved = False
    core.granted[:] = granted
    core.followers.clear()
    for who, values in followers:
        follower = core.followers[who] = Progress(0)
        _write(follower, _OF_PROGRESS, values)
    core.ack_state.reset()
    _write(core.ack_state, _OF_ACK_STATE, evidence)
    core.ack_state.acks.update(acks)
    core.ack_schedule.update_members(core)
    core.configuration_index = 1 if entries else 0
    core.append_seq = 0
    core.first_seq = 0
    core.retransmitted_until_ms = 0
    core.now_ms = 0
    core.leader_contact_ms = core.lease_granted_until_ms = core.no_vote_until_ms = -_LONG
    core.election_at_ms = core.heartbeat_at_ms = core.transfer_until_ms = _LONG


_NO_ACK_STATE = ((0, NOBODY, 0), ())
_BLANK = (0, NOBODY, FOLLOWER, NOBODY, 0, 0, 0, (), (), (), _NO_ACK_STATE)
_BLANK_NODE = (_BLANK, (0, NOBODY, ()))


def dump(state):
    """Serialize a state. Equal states give equal bytes, as marshal version 2 uses no references."""
    return marshal.dumps(state, 2)


load = marshal.loads


class _StepChecker(SafetyChecks):
    """Checks one step of one core against the history that the state carries."""

    def __init__(self, cores):
        super().__init__()
        self._cores = cores
        self._nodes: tuple = ()

    def step(self, nodes, node_id, before, leaders, committed):
        """Check one of `nodes` after a step, or after a restart (then `before` is None).

        Returns:
            The updated `leaders` and `committed`.

        Raises:
            Broken: An invariant is violated.
        """
        self._nodes = nodes
        self.leaders = dict(leaders)
        self.committed = [entry for entry, _ in committed]
        self.committed_in = [term for _, term in committed]
        self.entries = {}
        for other in NODES:
            if other != node_id:
                self.entries.update(_numbered(nodes[other - 1][0][7]))
        seen = Seen()
        if before is not None:
            seen = Seen(before[0], before[2], before[4], list(before[7]))
        self.check_step(node_id, self._cores[node_id], seen, nodes[node_id - 1][1][0])
        if len(self.leaders) > len(leaders):
            leaders = tuple(sorted(self.leaders.items()))
        if len(self.committed) > len(committed):
            committed = tuple(zip(self.committed, self.committed_in, strict=True))
        return leaders, committed

    def broken(self, name, what, *facts):
        raise Broken(f"{name}: {what % facts}")

    def holders(self, index, term):
        logs = [(identity(node_id, 1), self._nodes[node_id - 1][1][2]) for node_id in NODES]
        return [who for who, log in logs if len(log) >= index and log[index - 1][0] == term]

    def others(self):
        for node_id, (packed, durable) in enumerate(self._nodes, 1):
            if packed[2] == LEADER:
                unpack(self._cores[node_id], packed, durable)
                yield node_id, self._cores[node_id]


@cache
def _numbered(log):
    """Return {(index, term): (entry, term of the previous entry)}."""
    before = 0
    found = {}
    for index, entry in enumerate(log, 1):
        found[index, entry[0]] = entry, before
        before = entry[0]
    return found


def describe(action, how):
    """Describe an action for a counterexample, with the power cut `how` if there was one."""
    text = " ".join(map(str, action))
    if action[0] in ("deliver", "duplicate"):
        dst, (kind, src, term, values, entries) = action[1]
        said = dict(zip(_FIELDS[kind], values, strict=True)), entries
        text = "%s %s %d -> %d, term %d, %s with %s" % (
            (action[0], TYPE_NAMES[kind], src, dst, term, *said)
        )
    return text + (", power off " + how if how else "")


def _entries(core: Raft) -> tuple:
    """Return the log of `core`, which is never compacted here."""
    return tuple(map(core.log.entry, range(1, core.log.last_index + 1)))
