"""The properties that must hold in every run, checked after every event: Figure 3 of the paper, and
what clients, radio and flash add to it.

    election safety        a term has at most one leader (§5.2)
    one vote per term      a node votes for one candidate in a term, even if it restarts (§5.2)
    stable candidate       a candidate's log, and so its configuration, is fixed during its term
    leader append-only     a leader never changes or deletes entries of its log (§5.3)
    log matching           if two logs have an entry with the same index and term, they are equal up
                           to there (§5.3)
    leader completeness    every later leader has all committed entries (§5.4)
    state machine safety   no two nodes commit or apply different entries at one index (§5.4.3)
    membership             a configuration differs from the one before by one voter at most (thesis
                           4.1), and is the same on all nodes at the same index
    monotonicity           a node's term never falls, even if it restarts; nor does its commit
                           index while it runs
    durable before sent    a node sends no term, vote or entry that is not on its flash yet
    durable majority       a committed entry is on the flash of a majority of the voters
    store                  a node's store is the result of the committed entries up to there
    apps               a node runs only apps that the cluster has decided on
    durability             if a client was told COMMITTED, that entry is committed for ever
    exactly once           a command is applied at most once, and never after it was rejected
    linearizable reads     a read shows every change that any client knew of when the read began
    no node fails          no assertion fails, there is no other exception, and no node receives
                           what contradicts its own state (frame validation rule)
    presence               a node accepts a frame once, and only just after it was sent
                           (replay protection rule)
    airtime                a node repeats the same frame at most 40 times a second, and recordings
                           cause few Hellos (tools.sim.endurance)
    liveness               after the last fault there is a leader, and all stores become equal,
                           within a time limit

The checks see all nodes at once, and trust none of them: they look at the frames that are sent, at
the flash (`node.DurableView`) and at the core's state. The committed part of a log is compared
only once."""

from binascii import crc32
from collections import Counter

from raftnow.firmware import metadata
from raftnow.host_ui.client.store_text import contents
from raftnow.host_ui.model.trace_checker import spell
from raftnow.raft import membership
from raftnow.raft.message import (
    ACK,
    APPEND,
    COMMITTED,
    CONFIGURATION,
    FIRST_CLIENT_ID,
    GRANTED,
    HELLO,
    METADATA,
    PRE_VOTE,
    REJECTED,
    SUCCESS,
    TRANSFER,
    VOTE,
    VOTE_REQUEST,
    identity,
)
from raftnow.raft.names import TYPE_NAMES
from raftnow.raft.sessions import Sessions
from raftnow.tools.sim.safety import SafetyChecks, Seen

_REPEATS_MAX = 40  # times that a node may send the same frame in a second: twice per heartbeat
_AGE_US = 302_000  # a node must reject older frames: the longest election timeout, plus rounding
_CLIENT_AGE_US = 2_002_000  # the same for frames of a client
_KNOWN_US = 600_000_000  # a node relies on what it knows of another node's clock for this long
_FRAMES_KEPT = 5000  # more than are sent within _CLIENT_AGE_US

# Two frames with the same values in these fields are repetitions. An ACK to another frame is none.
# Types that are not listed are answers, too: a node may send one to each question, also if an
# attacker plays questions back.
_SAYS = {
    APPEND: ("dst", "prev_index", "prev_term", "entries"),
    ACK: ("dst", "dst_epoch", "acked_seq", "flags", "index"),
    VOTE_REQUEST: ("dst", "last_index", "last_term", "flags"),
}


class Violation(Exception):
    """A property does not hold: the name of the `property`, the `facts`, the `seed`, the virtual
    time `at_ms`, and the command `replay` that shows it again."""

    def __init__(self, name, facts, seed, at_ms, replay):
        super().__init__(
            "%s: %s (seed %d, at %.3f ms; to run it again: %s)" % (name, facts, seed, at_ms, replay)
        )
        self.property = name
        self.facts = facts
        self.seed = seed
        self.at_ms = round(at_ms, 3)
        self.replay = replay


class _SeenNode(Seen):
    """The state of a node after its last event."""

    def __init__(self, term=0):
        super().__init__(term)
        self.state: tuple | None = None
        self.applied_index = 0
        self.snapshot_index = 0
        self.base_index = 0


class Checks(SafetyChecks):
    """Checks all properties in one world. The world adds each Proposal to `answers` when a node
    has answered it."""

    def __init__(self, world):
        super().__init__()
        self.world = world
        self.votes = {}  # (term, identity) -> identity of the candidate
        self._left = {}  # frame -> (when it was sent, {(node, boot) that accepted it})
        self._jumped_us = 0  # the sum of all clock jumps: a frame may look so much newer
        self._reads_before = 0  # reads of clients before this second
        self._second = 0
        self._said = Counter()  # (node, type, contents) of the frames sent in this second
        self._handed_over = {}  # term -> node that a leader told to campaign in it
        self.answers = []
        self.told_index = 0  # the newest entry that any client knows to be committed
        self._seen = {node_id: _SeenNode() for node_id in world.nodes}
        self._commands = []  # (index, command) that a state machine has applied in this step
        self._fresh_snapshots = []  # (node, Snapshot) that are new in this step
        self._index = 0  # the committed entry that self._state_machine applies now
        self._erased = []  # DurableViews of nodes whose flash was erased later
        config = next(iter(world.nodes.values())).config
        self._state_machine = config.new_state_machine()
        self._apply, self._state_machine.apply = self._state_machine.apply, self._execute
        self._sessions = Sessions(self._state_machine)
        self._digests = [self._state_machine.digest()]  # of the store, by applied index
        self._tables = [crc32(self._sessions.snapshot())]  # of the sessions, by applied index
        self._configurations = [config.initial_configuration]
        self._apps = {0}  # apps that the cluster has decided on
        self._executions = {}  # index -> {command that the state machine applies: its answer}
        self._asked = {}  # command -> how often clients proposed it
        self._rejected = {}  # command -> the Proposal that was rejected for certain
        self._committed_at = {}  # command -> index at which it is committed

    # The world calls these.

    def added(self, node):
        """`node` is new in the world."""
        self._seen[node.id] = _SeenNode()

    def wiped(self, node):
        """The flash of `node` is erased. What it acknowledged before still counts for a majority:
        its old identity can never vote for a log that lacks those entries."""
        self._erased.append(node.durable)

    def proposed(self, proposal):
        self._asked[proposal.command] = self._asked.get(proposal.command, 0) + 1

    def told(self, index):
        """A client knows that the entry at `index` is committed."""
        self.told_index = max(self.told_index, index)

    def read_ends(self, node, driver, floor):
        """A linearizable read ends; `floor` is the `told_index` when it began."""
        self.counts["reads"] += 1
        shown = driver.raft.applied_index
        if shown < floor:
            what = "node %d answers a read with entry %d applied, a client knew entry %d before"
            self.broken("linearizable reads", what, node.id, shown, floor)
        self.told(shown)

    def commanded(self, node, command):
        self._commands.append((node.raft.applied_index + 1, command))

    def sent(self, node, message):
        """`node` has given `message` to its radio."""
        kind, term = message.type, message.term
        self.counts["hellos"] += kind == HELLO
        if kind > VOTE:
            return
        if kind in _SAYS:
            self._repeats(node, kind, [str(getattr(message, name)) for name in _SAYS[kind]])
        durable = node.durable
        if term > durable.term:
            what = "node %d sends %s of term %d, its flash holds term %d"
            self.broken("durable before sent", what, node.id, TYPE_NAMES[kind], term, durable.term)
        if kind == APPEND:
            self.leads(term, node.id)
        elif kind == ACK:
            # In one step, a node may acknowledge an entry and then replace it on the order of a
            # newer leader. So only acks of the current term are checked.
            current = term == durable.term and message.flags & SUCCESS
            if current and message.index > durable.last_index:
                what = "node %d acknowledges entry %d, its flash ends at %d"
                facts = (node.id, message.index, durable.last_index)
                self.broken("durable before sent", what, *facts)
        elif kind == VOTE_REQUEST:
            if not message.flags & PRE_VOTE:
                self._votes(node, term, message.sender, message.sender)
            if message.flags & TRANSFER:
                self._handed_over[term] = node.id
        elif message.flags & (GRANTED | PRE_VOTE) == GRANTED:
            candidate = identity(message.dst, message.dst_incarnation)
            self._votes(node, term, message.sender, candidate)

    def _repeats(self, node, kind, says):
        second = self.world.now_us // 1_000_000
        if second != self._second:
            self._second = second
            self._said.clear()
            self._reads_before = len(self.world.readings)
        said = node.id, kind, *says
        self._said[said] += 1
        # Each read may cost the leader one more heartbeat, which looks like the others.
        reads = len(self.world.readings) - self._reads_before if kind == APPEND else 0
        if self._said[said] > _REPEATS_MAX + reads:
            what = "node %d sends the same %s more than %d times a second"
            self.broken("airtime", what, node.id, TYPE_NAMES[kind], _REPEATS_MAX)

    def booted(self, node):
        """`node` has read its journal."""
        # A term that was in a frame or on flash must survive; one that was only in memory need not.
        # A node whose flash was erased has a new identity, and starts from nothing.
        spoken = max((t for t, who in self.votes if who == node.raft.identity), default=0)
        spoken = max(spoken, node.raft.log.last_term)
        if node.raft.term < spoken:
            what = "node %d voted or wrote in term %d and starts again in term %d"
            self.broken("monotonicity", what, node.id, spoken, node.raft.term)
        self._seen[node.id] = seen = _SeenNode(node.raft.term)
        seen.snapshot_index = node.raft.snapshot.index
        self.after(node)

    def leaves(self, frame):
        """`frame` is sent for the first time."""
        while len(self._left) >= _FRAMES_KEPT:
            del self._left[next(iter(self._left))]
        self._left[frame] = self.world.now_us + self.world.skipped_us, set()

    def clock_jumped(self, ms: float) -> None:
        """A node's clock has gained `ms`, or lost it if that is negative."""
        self._jumped_us += round(1000 * abs(ms))

    def takes(self, node, frame, message):
        """`node` accepts `frame`."""
        left_us, takers = self._left.get(frame, (-_CLIENT_AGE_US, set()))
        age_us = self.world.now_us + self.world.skipped_us + node.elapsed_us - left_us
        drift_us = 2 * self.world.drift_ppm * min(self.world.now_us, _KNOWN_US) // 1_000_000
        if age_us - drift_us - self._jumped_us > (
            _CLIENT_AGE_US if message.src >= FIRST_CLIENT_ID else _AGE_US
        ):
            what = "node %d accepts a %s of node %d that is %d ms old"
            facts = (node.id, TYPE_NAMES[message.type], message.src, age_us // 1000)
            self.broken("presence", what, *facts)
        if (node.id, node.boots) in takers:
            what = "node %d accepts a %s of node %d twice"
            self.broken("presence", what, node.id, TYPE_NAMES[message.type], message.src)
        takers.add((node.id, node.boots))

    def writing(self, node):
        """`node` begins a flash write. What it has committed so far must not depend on it."""
        if node.raft.commit_index > self._seen[node.id].commit_index:
            self.after(node)

    def after(self, node):
        """`node` has handled an event."""
        raft = node.raft
        log = raft.log
        seen = self._seen[node.id]
        fresh = node.durable.fresh
        state = (
            raft.term,
            raft.role,
            raft.commit_index,
            raft.applied_index,
            log.last_index,
            log.last_term,
            node.durable.writes,
            node.driver.apps.runs,
        )
        # After most heartbeats, nothing has changed that the checks look at.
        if state != seen.state or self.answers:
            seen.state = state
            self._changed(node, raft, log, seen)
        if node.driver.drops["contradiction"]:
            what = "node %d has received a frame that contradicts its own state"
            self.broken("no node fails", what, node.id)
        fresh.clear()

    def configurations(self):
        """The configurations that may be in use: the last committed one, and the newest in any
        node's log."""
        return [self._configurations[-1]] + [
            seen.configuration for seen in self._seen.values() if seen.configuration.members
        ]

    def all_equal(self):
        """True if every node has power, and has applied all entries that are in any log."""
        end = len(self.committed)
        return all(
            b.alive and b.raft.applied_index == end and b.raft.log.last_index == end
            for b in self.world.nodes.values()
        )

    def finish(self):
        """At the end of a run, when all nodes are equal: check that every log has all committed
        entries."""
        for node in self.world.alive():
            log = node.raft.log
            for i in range(log.base_index + 1, len(self.committed) + 1):
                if log.entry(i) != self.committed[i - 1]:
                    what = "node %d holds %s at index %d, committed was %s"
                    facts = (node.id, log.entry(i), i, self.committed[i - 1])
                    self.broken("durability", what, *facts)

    # The properties.

    def _changed(self, node, raft, log, seen):
        if log.base_index > seen.commit_index:
            # A node may append or replace entries, commit them and compact them in one step: if it
            # is the only voter, or has overheard enough acks before.
            for index, entry in node.durable.fresh:
                if seen.commit_index < index <= log.base_index:
                    if seen.entries[index - 1 : index] != [entry]:
                        del seen.entries[index - 1 :]
                    if index == len(seen.entries) + 1:
                        seen.entries.append(entry)
        self._compacted(node, log, seen)
        self.check_step(node.id, raft, seen, node.durable.term)
        self._applied(node, raft, seen)
        while self.answers:
            self._answered(self.answers.pop(0))
        seen.applied_index = raft.applied_index

    def _compacted(self, node, log, seen):
        """Check that a snapshot ends at a committed entry. The digest of the store shows whether
        its contents are right."""
        base = log.base_index
        taken = node.raft.snapshot
        if taken.index != seen.snapshot_index:
            seen.snapshot_index = taken.index
            if self._skips(seen.applied_index, taken.index):
                self.counts["installed"] += 1
            else:
                self.counts["snapshots"] += 1
            self._fresh_snapshots.append((node, taken))
        known = len(self.committed)
        if base > max(known, len(seen.entries)) or (
            base > 0 and base <= known and log.base_term != self.committed[base - 1][0]
        ):
            what = "node %d has a snapshot up to entry %d of term %d, but %d entries are committed"
            self.broken("state machine safety", what, node.id, base, log.base_term, known)
        if base != seen.base_index:
            # Entries that are no longer in the log are committed, or were in it before this event.
            seen.base_index = base
            seen.entries[: min(base, known)] = self.committed[: min(base, known)]

    def _skips(self, applied, index):
        """True if the state machine has not applied every command from `applied` to `index`."""
        given = [at for at, _ in self._commands]
        executed = self._executions
        return any(at in executed and at not in given for at in range(applied + 1, index + 1))

    def _snapshot_is_right(self, node, taken):
        """Check that its members and sessions are the result of the committed entries."""
        expected = self._configuration_at(taken.index)
        if taken.configuration.members != expected.members:
            what = "node %d has a snapshot up to entry %d with the members %s, they are %s"
            facts = (node.id, taken.index, taken.configuration.members, expected.members)
            self.broken("membership", what, *facts)
        if crc32(node.raft.sessions.snapshot()) != self._tables[node.raft.applied_index]:
            what = "node %d has other sessions after entry %d than the committed entries make"
            self.broken("store", what, node.id, node.raft.applied_index)

    def _configuration_at(self, index):
        return self._configurations[min(index, len(self._configurations) - 1)]

    def leads(self, term, node_id):
        if term not in self.leaders:
            self.counts["elections"] += 1
            self.counts["transfers"] += self._handed_over.get(term) == node_id
        super().leads(term, node_id)

    def _votes(self, node, term, who, candidate):
        first = self.votes.setdefault((term, who), candidate)
        if first != candidate:
            what = "node %d votes for %s and for %s in term %d"
            facts = (node.id, spell(first), spell(candidate), term)
            self.broken("one vote per term", what, *facts)
        durable = node.durable
        if durable.term == term and durable.vote != candidate:
            what = "node %d votes for %s in term %d, its flash says %s"
            facts = (node.id, spell(candidate), term, spell(durable.vote))
            self.broken("durable before sent", what, *facts)

    def holders(self, index, term):
        views = [node.durable for node in self.world.nodes.values()] + self._erased
        return [view.identity for view in views if view.holds(index, term)]

    def others(self):
        return [(node.id, node.raft) for node in self.world.alive()]

    def commits(self, node_id, raft, seen, index):
        super().commits(node_id, raft, seen, index)
        if index < len(self._digests):
            return
        entry = self.committed[index - 1]
        self.counts["committed"] += 1
        self._index = index
        self._sessions.apply(index, entry[1], entry[2])
        self._digests.append(self._state_machine.digest())
        self._tables.append(crc32(self._sessions.snapshot()))
        self.counts["apps"] += entry[1] == METADATA
        self._apps.add(self._sessions.metadata[metadata.APP])
        before = self._configurations[-1]
        is_change = entry[1] == CONFIGURATION
        self._configurations.append(membership.decode(entry[2]) if is_change else before)
        self.counts["changes"] += self._configurations[-1].members != before.members

    def _execute(self, command):
        """The state machine applies `command`, which is in the committed entry at `_index`."""
        self._once(self._index, command)
        code = self._apply(command)
        self._executions.setdefault(self._index, {})[command] = code
        return code

    def _once(self, index, command):
        if self._asked.get(command) != 1:
            return  # proposed more than once: the copies look the same
        first_index = self._committed_at.setdefault(command, index)
        if first_index != index:
            what = "the command %s is applied at index %d and again at %d"
            self.broken("exactly once", what, command.hex(), first_index, index)
        if command in self._rejected:
            self._was_rejected(self._rejected[command], index)

    def _was_rejected(self, asked, index):
        what = "node %d rejected %s for certain (code %d), but it is applied at index %d"
        self.broken("exactly once", what, asked.node, asked.command.hex(), asked.code, index)

    def _applied(self, node, raft, seen):
        for index, command in self._commands:
            if command not in self._executions.get(index, ()):
                entry = self.committed[index - 1] if index <= len(self.committed) else None
                what = "node %d applies %s at index %d, committed there is %s"
                self.broken("state machine safety", what, node.id, command.hex(), index, entry)
        self._commands.clear()
        for having, taken in self._fresh_snapshots:
            self._snapshot_is_right(having, taken)
        self._fresh_snapshots.clear()
        if raft.applied_index > raft.commit_index:
            what = "node %d has applied up to %d and committed up to %d"
            facts = (node.id, raft.applied_index, raft.commit_index)
            self.broken("state machine safety", what, *facts)
        if raft.applied_index != seen.applied_index:
            if node.driver.state_machine.digest() != self._digests[raft.applied_index]:
                what = "node %d has %s after entry %d: the committed entries give something else"
                values = contents(node.driver.state_machine)
                self.broken("store", what, node.id, values, raft.applied_index)

        if node.driver.apps.runs not in self._apps:
            what = "node %d runs app %d, which was never decided"
            self.broken("apps", what, node.id, node.driver.apps.runs)

    def _answered(self, asked):
        if asked.code == COMMITTED:
            known = asked.index <= len(self.committed) and self.committed[asked.index - 1]
            right = known and asked.command in known[2]
            if not right or asked.term not in (0, known[0]):
                what = "node %d answered committed to %s, entry %d of term %d; there is %s"
                facts = (asked.node, asked.command.hex(), asked.index, asked.term, known)
                self.broken("durability", what, *facts)
        elif asked.code >= REJECTED and self._asked[asked.command] == 1:
            code = self._executions.get(asked.index, {}).get(asked.command)
            if code is not None:
                # The state machine itself rejected it: then its answer must be this code.
                if code != asked.code:
                    self._was_rejected(asked, asked.index)
                return
            self._rejected[asked.command] = asked
            if asked.command in self._committed_at:
                self._was_rejected(asked, self._committed_at[asked.command])

    def broken(self, name, what, *facts):
        raise self.world.violation(name, what % facts)
