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
from collections.abc import Callable, Iterator, Sequence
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
# At most this many frames are in flight at once. Beyond that, frames of earlier steps are lost.
# A state does not record which frame is oldest, so frames for the lowest node id are lost first.
FRAMES_MAX = 4
# One step has at most this many rounds of saving, sending and applying.
_ROUNDS = 4
# A leader must bring a follower up to date within this many round trips.
_EXCHANGES = 6
_ALL = (1 << len(NODES)) - 1  # an ack mask with a bit for every node
# `_LONG` is a time, in ms, that is longer than any timeout.
_LONG = 1_000_000

# States consist of plain tuples, because `marshal` cannot serialize named ones.
# A state is (nodes, frames in flight, spent budget, leaders, committed entries).
State = tuple
Packed = tuple  # the result of `pack`
Durable = tuple  # (term, vote, entries)
NodeState = tuple[Packed, Durable]
# A frame is (type, source, term, the values of its _FIELDS, entries).
Frame = tuple
# An action that delivers or duplicates a frame is (kind, (destination, Frame)). Any other action is
# (kind, node id).
Action = tuple

# The fields that a core reads from each type of frame. The timing fields are left out.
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

# The positions of fields in a Packed.
_TERM = _OF_CORE.index("term")
_ROLE = _OF_CORE.index("role")
_COMMIT_INDEX = _OF_CORE.index("commit_index")
_ENTRIES = len(_OF_CORE)


class Broken(Exception):
    """An invariant is violated. The message gives its name and the facts."""


KINDS = ("timeout", "propose", "crash", "duplicate", "beat", "lose_quorum")
PROPOSE = KINDS.index("propose")
CRASH = KINDS.index("crash")


class StateSpace:
    """The transition system. `budget` limits how often each of KINDS may occur on one path."""

    def __init__(self, budget: dict[str, int]) -> None:
        self.budget = tuple(budget.get(kind, 0) for kind in KINDS)
        configuration = Configuration([(node_id, 1, VOTER, 0) for node_id in NODES])
        # These limits are so high that no log is compacted or fills up during a search.
        settings = Settings(
            snapshot_entries=60_000, log_bytes=1 << 29, window=1 << 20, retransmit_frames=3
        )
        self.cores = {
            node_id: Raft(
                node_id, 1, configuration, KeyValueStore(), MemorySpool(), settings, lambda n: 0
            )
            for node_id in NODES
        }
        for core in self.cores.values():
            core.start(-_LONG)  # The model's clock stays at 0. Pretend the core started long ago.
        self._checker = _StepChecker(self.cores)
        self._message = Message()
        # Every ack is delivered as the answer to the AppendEntries with the sequence number `_seq`.
        self._seq = 1
        # `check_progress` remembers the hash of each (leader, follower) pair that it has tried.
        self._checked_pairs = set()
        # These attributes describe the current step: the frames sent, the flash, and the points at
        # which the power could be cut.
        self._sent = []
        self._durable: Durable = ()
        self._cuts = []

    def initial(self) -> bytes:
        """Return the initial state, in which all nodes are new."""
        durable = (0, NOBODY, ())  # term, vote, log
        nodes = tuple((pack(core), durable) for core in self.cores.values())
        frames = ()
        spent = (0,) * len(self.budget)
        leaders = ()
        committed = ()
        return dump((nodes, frames, spent, leaders, committed))

    def actions(self, state: State) -> list[Action]:
        """Return the actions that are enabled in `state` (a result of `load`)."""
        nodes, frames, spent, _, _ = state
        usage = zip(KINDS, spent, self.budget, strict=True)
        within_budget = [kind for kind, used, limit in usage if used < limit]
        # A node is "new" while it is still in its initial state.
        new_nodes = [node_id for node_id in NODES if nodes[node_id - 1] == _BLANK_NODE]
        deliveries = self._frame_actions(frames, new_nodes, within_budget)
        return deliveries + self._node_actions(nodes, new_nodes, within_budget)

    def _frame_actions(
        self, frames: tuple, new_nodes: list[int], within_budget: list[str]
    ) -> list[Action]:
        """Return the actions that deliver or duplicate one of the `frames` in flight.

        `new_nodes` are the ids of the nodes that are still in their initial state.
        """
        actions = []
        for at, frame in enumerate(frames):
            # The frames are sorted, so equal frames are neighbours. One action covers them all.
            is_repeated = at > 0 and frames[at - 1] == frame
            if is_repeated:
                continue
            node_id, content = frame
            if node_id in new_nodes:
                # New nodes are interchangeable. If the same frame is in flight to several of them,
                # it is enough to deliver it to the first.
                earlier_ids = (new_id for new_id in new_nodes if new_id < node_id)
                if any((earlier_id, content) in frames for earlier_id in earlier_ids):
                    continue
            actions.append(("deliver", frame))
            if "duplicate" in within_budget:
                actions.append(("duplicate", frame))
        return actions

    def _node_actions(
        self, nodes: tuple[NodeState, ...], new_nodes: list[int], within_budget: list[str]
    ) -> list[Action]:
        """Return the actions that need no frame, such as a timeout or a crash."""
        actions = []
        for node_id in NODES:
            # New nodes are interchangeable, so only the first of them needs to act.
            if node_id in new_nodes[1:]:
                continue
            packed, _ = nodes[node_id - 1]
            leads = packed[_ROLE] == LEADER
            kinds = ["propose", "beat", "lose_quorum"] if leads else ["timeout"]
            # A new node has no state that a crash could lose.
            if node_id not in new_nodes:
                kinds.append("crash")
            actions += [(kind, node_id) for kind in kinds if kind in within_budget]
        return actions

    def successors(self, state: State, action: Action) -> list[tuple[str, State]]:
        """Return the possible results of `action`, as [(power cut, state)].

        The power cut is "", "before the write" or "after the write".

        Raises:
            Broken, AssertionError: An invariant is violated.
        """
        nodes, frames, spent, leaders, committed = state
        kind, target = action
        frames = list(frames)
        self._sent = []
        self._cuts = []
        # KINDS lists the actions that have a budget. Delivering a frame is free.
        if kind in KINDS:
            spent = self._spend(spent, kind)

        # For "deliver" and "duplicate", `target` is (receiver's id, frame). Otherwise, it is an id.
        node_id = target
        if kind in ("deliver", "duplicate"):
            node_id, _ = target
            # A duplicated frame stays in flight, so that it can arrive again.
            if kind == "deliver":
                frames.remove(target)
        before, self._durable = nodes[node_id - 1]
        history = (leaders, committed)
        if kind == "crash":
            packed = self._state_after_restart(node_id, self._durable)
            after = self._next_state(
                nodes, node_id, packed, frames, [], spent, history, before=None
            )
            return [("", after)]

        core = self.cores[node_id]
        unpack(core, before, self._durable)
        self._act(core, kind, action, spent)
        self._finish_step(core)
        after = self._next_state(
            nodes, node_id, pack(core), frames, self._sent, spent, history, before
        )
        successors = [("", after)]

        # If the budget allows a crash, each possible power cut in this step gives another result.
        if spent[CRASH] < self.budget[CRASH]:
            spent = self._spend(spent, "crash")
            for power_cut, durable, sent in self._cuts:
                self._durable = durable
                packed = self._state_after_restart(node_id, durable)
                after_cut = self._next_state(
                    nodes, node_id, packed, frames, sent, spent, history, before=None
                )
                successors.append((power_cut, after_cut))
        return successors

    def check_progress(self, state: State) -> None:
        """Check that, without further frame loss, each leader brings every follower up to date.

        Raises:
            Broken, AssertionError: A follower does not catch up.
        """
        nodes, *_ = state
        for leader_id, leader in enumerate(nodes, 1):
            leader_packed, _ = leader
            if leader_packed[_ROLE] != LEADER:
                continue
            for follower_id, follower in enumerate(nodes, 1):
                follower_packed, _ = follower
                # A node with a higher term would depose the leader instead of following it.
                if follower_id == leader_id or follower_packed[_TERM] > leader_packed[_TERM]:
                    continue
                pair = hash((leader, follower))
                if pair not in self._checked_pairs:
                    self._check_catch_up(
                        self.cores[leader_id], self.cores[follower_id], leader, follower
                    )
                    self._checked_pairs.add(pair)

    def _check_catch_up(self, leader: Raft, follower: Raft, *states: NodeState) -> None:
        """Restore the two cores from `states`, and exchange frames until their logs are equal."""
        for core, (packed, durable) in zip((leader, follower), states, strict=True):
            self._durable = durable
            unpack(core, packed, durable)
        progress = leader.followers[identity(follower.id, 1)]
        # Start from the worst case. The follower has acked the latest AppendEntries. The leader has
        # then sent a retransmission, which was lost.
        progress.acked_seq = self._seq
        progress.matched_seq = self._seq
        progress.retransmit_seq = self._seq

        for _ in range(_EXCHANGES):
            self._seq += 1
            leader.note_append_sent(self._seq)
            leader.schedule_send(0)
            self._deliver_all(leader, follower)
            self._deliver_all(follower, leader)
            is_all_acked = progress.match_index == leader.log.last_index
            if is_all_acked and _entries(leader) == _entries(follower):
                break
        else:
            raise Broken(
                f"progress: leader {leader.id} does not bring node {follower.id} up to date"
                f" in {_EXCHANGES} exchanges"
            )
        # The cores are reused for other states, so leave no frames in the leader's outbox.
        self._finish_step(leader)
        self._seq = 1  # Restore the value that the search uses.

    def _deliver_all(self, sender: Raft, receiver: Raft) -> None:
        """Finish the step of `sender`, and deliver only the frames addressed to `receiver`."""
        self._sent = []
        self._finish_step(sender)
        for dst, frame in self._sent:
            if dst == receiver.id:
                self._receive(receiver, frame)

    # Steps

    def _receive(self, core: Raft, frame: Frame) -> None:
        """Pass `frame` to `core` as a Message. Fields that the model omits get fixed values."""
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
        # Here every node is asked to ack, whereas a real leader may ask only some. No case is
        # missed: not asking a node has the same effect as losing its ack.
        message.ack_mask = _ALL
        message.entries = list(entries)

        if message.type == VOTE_REQUEST:
            # Make the node forget its last contact with a leader, or it would withhold its vote.
            core.leader_contact_ms = -_LONG
        is_accepted = core.step(message, 0)  # The time is always 0.
        if not is_accepted:
            raise Broken(f"node {core.id} rejects a frame of another node: {frame}")

    def _act(self, core: Raft, kind: str, action: Action, spent: tuple[int, ...]) -> None:
        """Give `core` the input that `action` stands for. To fire a timer, set it to 0."""
        if kind in ("deliver", "duplicate"):
            _, (_, frame) = action
            self._receive(core, frame)
        elif kind == "timeout":
            core.election_at_ms = 0
        elif kind == "propose":
            with suppress(Busy):
                # The count of proposals makes each command unique.
                core.propose(b"%d" % spent[PROPOSE])
        elif kind == "beat":
            core.heartbeat_at_ms = 0
        elif kind == "lose_quorum":
            core.become_follower(core.term, NOBODY)

    def _finish_step(self, core: Raft) -> None:
        """Save, send and apply as firmware.node.driver does, and record the power-cut points."""
        outbox = core.outbox
        for _ in range(_ROUNDS):
            is_ack_delayed = core.ack_state.wait_ms or core.ack_state.due_ms is not None
            if is_ack_delayed:
                # Send the ack at once. Delayed acks are still covered, because the search also
                # tries delivering each frame late.
                core.ack_state.wait_ms = 0
            core.tick(0)
            if core.unsaved:
                self._cuts.append(("before the write", self._durable, list(self._sent)))
                self._durable = (core.term, core.vote, _entries(core))
                core.saved()
                self._cuts.append(("after the write", self._durable, list(self._sent)))
            outbox.drain(self._sender_for(core), is_durable=True)
            core.apply(lambda *_: None)
            # The time is always 0, so a later deadline means that nothing more is due.
            if core.deadline_ms() > 0:
                break

    def _sender_for(self, core: Raft) -> Callable[[Message], None]:
        """Return the callback that adds each message of `core` to `_sent`, once per receiver."""

        def send(message: Message) -> None:
            values = tuple(getattr(message, name) for name in _FIELDS[message.type])
            entries = tuple(message.entries) if message.type in _WITH_ENTRIES else ()
            frame = (message.type, core.id, message.term, values, entries)
            # An ack is addressed to the leader, but the other nodes overhear it.
            reaches_all = message.type == ACK or message.dst == EVERYONE
            for dst in NODES:
                if dst != core.id and (reaches_all or dst == message.dst):
                    self._sent.append((dst, frame))

        return send

    def _state_after_restart(self, node_id: int, durable: Durable) -> Packed:
        """Return the packed state of a node after a power cut."""
        core = self.cores[node_id]
        unpack(core, _BLANK, durable)  # With _BLANK, only `durable` is restored.
        return pack(core)

    def _spend(self, spent: tuple[int, ...], kind: str) -> tuple[int, ...]:
        """Return the used budget `spent`, with one more action of this `kind`."""
        counts = list(spent)
        counts[KINDS.index(kind)] += 1
        return tuple(counts)

    def _next_state(
        self,
        nodes: tuple[NodeState, ...],
        node_id: int,
        packed: Packed,
        frames: list[tuple[int, Frame]],
        sent: list[tuple[int, Frame]],
        spent: tuple[int, ...],
        history: tuple,
        before: Packed | None,
    ) -> State:
        """Check a node's transition from `before` to `packed`. Return the cluster's new state.

        `frames` were already in flight, and `sent` are the frames of this step. `history` is the
        old state's (leaders, committed). `before` is None if the node has restarted.
        """
        node = packed, self._durable
        nodes = (*nodes[: node_id - 1], node, *nodes[node_id:])

        # At most FRAMES_MAX frames are in flight. Old frames are lost to make room for new ones.
        new_frames = [frame for frame in sent if frame not in frames]
        excess = max(0, len(frames) + len(new_frames) - FRAMES_MAX)
        # The final slice matters only if the new frames alone exceed the limit.
        in_flight = tuple(sorted(frames[excess:] + new_frames))[:FRAMES_MAX]

        if packed != before:
            history = self._checker.step(nodes, node_id, before, *history)
        return nodes, in_flight, spent, *history


def pack(core: Raft) -> Packed:
    """Return a core's volatile state between two steps, as a tuple."""
    followers = tuple(
        (peer, _get_attributes(progress, _OF_PROGRESS))
        for peer, progress in sorted(core.followers.items())
    )
    ack_state = (
        _get_attributes(core.ack_state, _OF_ACK_STATE),
        tuple(sorted(core.ack_state.acks.items())),
    )
    entries = _entries(core)
    return *_get_attributes(core, _OF_CORE), entries, tuple(core.granted), followers, ack_state


def _get_attributes(owner: object, names: Sequence[str]) -> tuple:
    return tuple([getattr(owner, name) for name in names])


def _set_attributes(owner: object, names: Sequence[str], values: tuple) -> None:
    """Assign `values` to the attributes `names` in order. Surplus values are ignored."""
    for name, value in zip(names, values, strict=False):
        setattr(owner, name, value)


def unpack(core: Raft, packed: Packed, durable: Durable) -> None:
    """Restore `core` from its volatile state `packed` (see `pack`) and its `durable` state.

    The core's time is reset to 0, and its timers are set so that none is due.
    """
    _set_attributes(core, _OF_CORE, packed)
    *_, entries, granted, followers, (ack_state, acks) = packed
    if packed is _BLANK:
        # The node restarts, and so knows only what is in its flash.
        core.term, core.vote, entries = durable

    core.log = Log()
    for entry in entries:
        core.log.append(entry)
    core.log.saved()
    core.applied_index = core.commit_index
    core.unsaved = False

    core.granted[:] = granted
    core.followers.clear()
    for peer, values in followers:
        core.followers[peer] = Progress(0)
        _set_attributes(core.followers[peer], _OF_PROGRESS, values)

    core.ack_state.reset()
    _set_attributes(core.ack_state, _OF_ACK_STATE, ack_state)
    core.ack_state.acks.update(acks)
    core.ack_schedule.update_members(core)

    # The only configuration entry is the first entry of the log.
    core.configuration_index = 1 if entries else 0
    core.append_seq = 0
    core.first_seq = 0
    core.retransmitted_until_ms = 0
    core.now_ms = 0
    core.leader_contact_ms = -_LONG
    core.lease_granted_until_ms = -_LONG
    core.no_vote_until_ms = -_LONG
    core.election_at_ms = _LONG
    core.heartbeat_at_ms = _LONG
    core.transfer_until_ms = _LONG


_NO_ACK_STATE = ((0, NOBODY, 0), ())
# This is the Packed of a core that has no volatile state yet.
_BLANK = (0, NOBODY, FOLLOWER, NOBODY, 0, 0, 0, (), (), (), _NO_ACK_STATE)
_BLANK_NODE = (_BLANK, (0, NOBODY, ()))


def dump(state: State) -> bytes:
    """Serialize a state, so that equal states give equal bytes."""
    # Marshal's versions after 2 also record which objects are shared, so two equal states could
    # give different bytes.
    return marshal.dumps(state, 2)


load = marshal.loads


class _StepChecker(SafetyChecks):
    """Checks one step of one core against the history that the state carries."""

    def __init__(self, cores: dict[int, Raft]) -> None:
        super().__init__()
        self._cores = cores
        self._nodes: tuple = ()

    def step(
        self,
        nodes: tuple[NodeState, ...],
        node_id: int,
        before: Packed | None,
        leaders: tuple,
        committed: tuple,
    ) -> tuple[tuple, tuple]:
        """Check the node `node_id` after a step or a restart. After a restart, `before` is None.

        Returns:
            The updated `leaders` and `committed`.

        Raises:
            Broken: An invariant is violated.
        """
        # The search jumps between states, so load this state's history into the checker first.
        self._nodes = nodes
        self.leaders = dict(leaders)
        self.committed = [entry for entry, _ in committed]
        self.committed_in = [term for _, term in committed]
        self.entries = {}
        for other, (packed, _) in enumerate(nodes, 1):
            if other != node_id:
                self.entries.update(_entries_by_position(packed[_ENTRIES]))

        seen = Seen()
        if before is not None:
            seen = Seen(before[_TERM], before[_ROLE], before[_COMMIT_INDEX], list(before[_ENTRIES]))
        _, (durable_term, _, _) = nodes[node_id - 1]
        self.check_step(node_id, self._cores[node_id], seen, durable_term)

        # `check_step` can only add to the history. So rebuild a tuple only if it has to grow.
        if len(self.leaders) > len(leaders):
            leaders = tuple(sorted(self.leaders.items()))
        if len(self.committed) > len(committed):
            committed = tuple(zip(self.committed, self.committed_in, strict=True))
        return leaders, committed

    def fail(self, name: str, what: str, *facts: object) -> None:
        raise Broken(f"{name}: {what % facts}")

    def holders(self, index: int, term: int) -> list[int]:
        """Return the identities of the nodes on which this entry is durable."""
        holders = []
        for node_id, (_, durable) in enumerate(self._nodes, 1):
            _, _, log = durable
            if (index, term) in _entries_by_position(log):
                holders.append(identity(node_id, 1))
        return holders

    def running_cores(self) -> Iterator[tuple[int, Raft]]:
        """Yield (id, restored core) for each leader. The checker needs no other nodes."""
        for node_id, (packed, durable) in enumerate(self._nodes, 1):
            if packed[_ROLE] == LEADER:
                unpack(self._cores[node_id], packed, durable)
                yield node_id, self._cores[node_id]


@cache
def _entries_by_position(log: tuple) -> dict:
    """Return {(index, term): (entry, term of the previous entry)}."""
    previous_term = 0
    entries = {}
    for index, entry in enumerate(log, 1):
        term, _, _ = entry
        entries[index, term] = entry, previous_term
        previous_term = term
    return entries


def describe(action: Action, power_cut: str) -> str:
    """Describe an action for a counterexample, with its `power_cut` if there was one."""
    verb, target = action
    text = f"{verb} {target}"
    if verb in ("deliver", "duplicate"):
        dst, (kind, src, term, values, entries) = target
        fields = dict(zip(_FIELDS[kind], values, strict=True))
        text = f"{verb} {TYPE_NAMES[kind]} {src} -> {dst}, term {term}, {fields} with {entries}"
    if power_cut:
        text += f", power off {power_cut}"
    return text


def _entries(core: Raft) -> tuple:
    """Return the log of `core`, which is never compacted here."""
    return tuple(map(core.log.entry, range(1, core.log.last_index + 1)))
