"""The invariant checker, which runs after every event.

It covers Figure 3 of the Raft paper, plus properties of the clients, the radio and the flash:

    election safety        a term has at most one leader (§5.2)
    one vote per term      a node votes for one candidate per term, even across restarts (§5.2)
    stable candidate       a candidate's log, and so its configuration, is fixed during its term
    leader append-only     a leader never overwrites or deletes entries in its log (§5.3)
    log matching           two logs that have an entry with the same index and term are identical
                           up to that index (§5.3)
    leader completeness    every later leader has all committed entries (§5.4)
    state machine safety   no two nodes commit or apply different entries at one index (§5.4.3)
    membership             consecutive configurations differ by at most one voter (thesis 4.1), and
                           all nodes have the same configuration at the same index
    monotonicity           a node's term never decreases, even across restarts; its commit index
                           never decreases while it runs
    durable before sent    a node sends no term, vote or entry that is not yet on its flash
    durable majority       a committed entry is on the flash of a majority of the voters
    store                  a node's store is the result of the committed entries that it applied
    no false alarm         so the corruption check never finds that a store has diverged
    fresh after restart    a node restarts with all that it had applied 5 s before its last step
    freshness              a node that considers itself current has applied all that was committed
                           4 s ago
    apps                   a node runs only apps that the cluster has committed
    durability             an entry reported to a client as COMMITTED stays committed
    exactly once           a command is applied at most once, and never after it was rejected
    linearizable reads     a read reflects every write that any client knew of when the read began
    linearizability        one order of all calls explains their results (histories.py)
    mutual exclusion       no node enters a lock while another is inside, unless that one was paused
                           beyond the margin; tokens increase (holders.py)
    lock retention         no lock is lost while its holder and a majority have power and lossless
                           links (only after holders.require_lock_retention)
    no node fails          no assertion fails, no other exception escapes, and no node receives a
                           frame that contradicts its own state (frame validation rule)
    presence               a node accepts a frame at most once, and only shortly after it was sent
                           (replay protection rule)
    relaying               a node relays only the frame that it has just accepted, once, and never a
                           vote or vote request; it relays only for a short time after a request
    airtime                a node repeats a frame at most 40 times per second, and replayed frames
                           trigger few Hellos (rigs.fuzz.endurance)
    liveness               within a time limit after the last fault, there is a leader and all
                           stores converge

The checker sees all nodes at once and trusts none of them: it inspects the frames sent, the flash
(`node.DurableView`) and the core's state. The committed prefix of a log is compared only once.
"""

from collections import Counter, deque
from math import inf

from raftnow.firmware.frame_types import HELLO, RELAY_REQUEST
from raftnow.firmware.node import metadata
from raftnow.host_ui.client.names import TYPE_NAMES
from raftnow.host_ui.client.store_text import contents
from raftnow.host_ui.model.trace_checker import format_identity
from raftnow.raft import membership
from raftnow.raft.message import (
    ACK,
    APPEND,
    COMMITTED,
    CONFIGURATION,
    FIRST_CLIENT_ID,
    GRANTED,
    METADATA,
    PRE_VOTE,
    REJECTED,
    SUCCESS,
    TRANSFER,
    VOTE,
    VOTE_REQUEST,
    identity,
)
from raftnow.raft.sessions import Sessions
from raftnow.raft.snapshot import snapshot_digest
from raftnow.tools.sim.checks.linearizability import Applied
from raftnow.tools.sim.checks.safety import SafetyChecks, Seen

_REPEATS_MAX = 40  # identical frames that a node may send per second: twice the heartbeat rate
_ROUNDING_US = (
    2000  # a node drops frames that are this much older than its longest election timeout
)
_CLIENT_AGE_US = 2_000_000 + _ROUNDING_US  # the same limit for client frames
_KNOWN_US = 600_000_000  # how long a node relies on its estimate of a peer's clock
_RELAYS_BEATS = 70  # a request holds for 60 heartbeats, and its expiry is noticed a little later
_STUCK_BEATS = 55  # a node waits 60 heartbeats for an election, from the first RequestVote
_FORGETS_MS = 5000  # a restart may undo what a node applied within this time
_FRESH_TIMEOUTS = 4000 / 300  # the 4 s of the freshness rule, in longest election timeouts
_FRAMES_KEPT = 5000  # more than are sent within _CLIENT_AGE_US

# A frame is a repetition if it equals an earlier one in these fields, so acks of different frames
# are not. Unlisted types are responses: a node may send one per request, even if an attacker
# replays the requests.
_REPEAT_FIELDS = {
    APPEND: ("dst", "prev_index", "prev_term", "entries"),
    ACK: ("dst", "dst_epoch", "acked_seq", "flags", "index"),
    VOTE_REQUEST: ("dst", "last_index", "last_term", "flags"),
}


class Violation(Exception):
    """A violated property.

    Attributes:
        property: The property's name.
        facts: What was observed.
        seed: The seed of the run.
        at_ms: The virtual time of the violation.
        replay: The command that reproduces it.
    """

    def __init__(self, name, facts, seed, at_ms, replay):
        super().__init__(
            "%s: %s (seed %d, at %.3f ms; to run it again: %s)" % (name, facts, seed, at_ms, replay)
        )
        self.property = name
        self.facts = facts
        self.seed = seed
        self.at_ms = round(at_ms, 3)
        self.replay = replay


def _has_long_had_no_leader(node) -> bool:
    """Return True if `node` may relay unasked, and may relay votes."""
    silence_ms = node.clock_ms() - node.raft.leader_contact_ms
    return silence_ms > _STUCK_BEATS * node.config.settings.heartbeat_ms


class _SeenNode(Seen):
    """The state of a node after its last event."""

    def __init__(self, term=0):
        super().__init__(term)
        self.state: tuple | None = None
        self.applied_index = 0
        self.snapshot_index = 0
        self.base_index = 0
        self.recent = deque()  # (node's time in ms, applied index) within the last _FORGETS_MS
        self.restart_index = 0  # the applied index before those


class Checks(SafetyChecks):
    """The invariant checker of one world.

    The world appends each Proposal to `answers` once it has a result.
    """

    def __init__(self, world):
        super().__init__()
        self.world = world
        self.votes = {}  # (term, identity) -> identity of the candidate
        self._sent_at = {}  # frame -> (send time, {(node, boot) that accepted it})
        self._accepted = {}  # node id -> the frame that it accepted last, until it has relayed it
        self._asked_ms = {}  # (node id, boot) -> its clock at the last request that it should relay
        self._jumped_us = 0  # sum of all clock jumps: a frame may appear newer by this much
        self._lead_us = 0
        self._reads_before = 0  # number of client reads before the current second
        self._second = 0
        self._repeat_counts = Counter()  # (node, type, contents) of the frames sent in this second
        self._transfer_targets = {}  # term -> the leadership transfer target that campaigned in it
        self.answers = []
        self.token = 0  # the highest fencing token so far
        self.clocks_wrong_until_us = -inf  # when the last clock jump ended
        self.applied: list[Applied] = []  # every command, when it first took effect
        self.known_commit_index = 0  # the newest entry that any client knows to be committed
        self._seen = {node_id: _SeenNode() for node_id in world.nodes}
        self._commands = []  # (index, command) that a state machine has applied in this step
        self._fresh_snapshots = []  # (node, Snapshot) that are new in this step
        self._index = 0  # index of the entry that self._state_machine is applying
        self._erased = []  # DurableViews of nodes whose flash was erased later
        config = next(iter(world.nodes.values())).config
        self._state_machine = config.new_state_machine()
        self._apply, self._state_machine.apply = self._state_machine.apply, self._execute
        self._sessions = Sessions(self._state_machine)
        self._digests = [self._state_machine.digest()]  # of the store, by applied index
        self._tables = [
            snapshot_digest(self._sessions.snapshot_parts())
        ]  # of the sessions, by applied index
        self._configurations = [config.initial_configuration]
        self._committed_us = []  # when each entry was committed
        self._apps = {0}  # apps that the cluster has committed
        self._executions = {}  # index -> {applied command: its result code}
        self._proposal_counts = {}  # command -> how often clients proposed it
        self._rejected = {}  # command -> the Proposal that was definitely rejected
        self._committed_at = {}  # command -> index at which it is committed

    # Hooks called by the world.

    def added(self, node):
        """Start tracking the new `node`."""
        self._seen[node.id] = _SeenNode()

    def wiped(self, node):
        """Record that the flash of `node` is erased.

        Its earlier acks still count towards a majority, because its old identity can never vote for
        a log that lacks those entries.
        """
        self._erased.append(node.durable)
        self._seen[node.id].restart_index = 0

    def proposed(self, proposal):
        self._proposal_counts[proposal.command] = self._proposal_counts.get(proposal.command, 0) + 1

    def note_answer(self, proposal) -> None:
        """Check the result of `proposal` after the current event."""
        self.answers.append(proposal)

    def told(self, index):
        """Record that a client knows the entry at `index` to be committed."""
        self.known_commit_index = max(self.known_commit_index, index)

    def read_ends(self, node, driver, floor):
        """Check a completed linearizable read. `floor` is the `known_commit_index` when the read
        began."""
        self.counts["reads"] += 1
        shown = driver.raft.applied_index
        if shown < floor:
            template = (
                "node %d answers a read at applied index %d, but a client already knew entry %d"
            )
            self.broken("linearizable reads", template, node.id, shown, floor)
        self.told(shown)

    def commanded(self, node, command):
        self._commands.append((node.raft.applied_index + 1, command))

    def sent(self, node, message):
        """Check a `message` that `node` has passed to its radio."""
        kind, term = message.type, message.term
        self.counts["hellos"] += kind == HELLO
        if kind > VOTE:
            return
        if kind in _REPEAT_FIELDS:
            self._repeats(
                node, kind, [str(getattr(message, name)) for name in _REPEAT_FIELDS[kind]]
            )
        durable = node.durable
        if term > durable.term:
            template = "node %d sends %s of term %d, its flash holds term %d"
            self.broken(
                "durable before sent", template, node.id, TYPE_NAMES[kind], term, durable.term
            )
        if kind == APPEND:
            self.leads(term, node.id)
        elif kind == ACK:
            # Within one step, a node may ack an entry and then overwrite it for a newer leader, so
            # only acks of the current term are checked.
            current = term == durable.term and message.flags & SUCCESS
            if current and message.index > durable.last_index:
                template = "node %d acknowledges entry %d, its flash ends at %d"
                facts = (node.id, message.index, durable.last_index)
                self.broken("durable before sent", template, *facts)
        elif kind == VOTE_REQUEST:
            if not message.flags & PRE_VOTE:
                self._votes(node, term, message.sender, message.sender)
            if message.flags & TRANSFER:
                self._transfer_targets[term] = node.id
        elif message.flags & (GRANTED | PRE_VOTE) == GRANTED:
            candidate = identity(message.dst, message.dst_incarnation)
            self._votes(node, term, message.sender, candidate)

    def _repeats(self, node, kind, fields):
        second = self.world.now_us // 1_000_000
        if second != self._second:
            self._second = second
            self._repeat_counts.clear()
            self._reads_before = len(self.world.readings)
        signature = node.id, kind, *fields
        self._repeat_counts[signature] += 1
        # Each read may cost the leader an extra heartbeat, identical to the others.
        reads = len(self.world.readings) - self._reads_before if kind == APPEND else 0
        if self._repeat_counts[signature] > _REPEATS_MAX + reads:
            template = "node %d sends the same %s more than %d times a second"
            self.broken("airtime", template, node.id, TYPE_NAMES[kind], _REPEATS_MAX)

    def booted(self, node):
        """Check the state that `node` has recovered from its journal."""
        # A term that was sent or written to flash must survive; one held only in RAM need not. A
        # wiped node has a new identity and starts from scratch.
        min_term = max((t for t, who in self.votes if who == node.raft.identity), default=0)
        min_term = max(min_term, node.raft.log.last_term)
        if node.raft.term < min_term:
            template = "node %d voted or wrote in term %d, but restarts in term %d"
            self.broken("monotonicity", template, node.id, min_term, node.raft.term)
        floor = self._seen[node.id].restart_index if node.driver.persistence.lost is None else 0
        if node.raft.applied_index < floor:
            template = "node %d restarts at applied index %d, but had applied %d long before"
            self.broken("fresh after restart", template, node.id, node.raft.applied_index, floor)
        self._seen[node.id] = seen = _SeenNode(node.raft.term)
        seen.restart_index = floor
        seen.snapshot_index = node.raft.snapshot.index
        self.after(node)

    def record_sent(self, frame):
        """Record the time at which `frame` is originally sent."""
        while len(self._sent_at) >= _FRAMES_KEPT:
            del self._sent_at[next(iter(self._sent_at))]
        self._sent_at[frame] = self.world.now_us + self.world.skipped_us, set()

    def seq_leads(self, ms: int) -> None:
        """Record that a frame's `seq`, by which its age is judged, is `ms` ahead of its sender.

        In a burst, each frame's `seq` is one higher than the last, although no time passes.
        """
        self._lead_us = max(self._lead_us, 1000 * ms)

    def clock_jumped(self, ms: float) -> None:
        """Record that a node's clock has gained `ms`, or lost time if `ms` is negative."""
        self._jumped_us += round(1000 * abs(ms))
        ends_us = self.world.now_us + 1000 * abs(ms)
        self.clocks_wrong_until_us = max(self.clocks_wrong_until_us, ends_us)

    def check_accepted(self, node, frame, message):
        """Check that a `frame` accepted by `node` is neither too old nor a duplicate."""
        sent_us, receivers = self._sent_at.get(frame, (-_CLIENT_AGE_US, set()))
        age_us = self.world.now_us + self.world.skipped_us + node.elapsed_us - sent_us
        drift_us = 2 * self.world.drift_ppm * min(self.world.now_us, _KNOWN_US) // 1_000_000
        limit_us = 1000 * node.config.settings.election_max_ms + _ROUNDING_US
        if age_us - drift_us - self._jumped_us - self._lead_us > (
            _CLIENT_AGE_US if message.src >= FIRST_CLIENT_ID else limit_us
        ):
            template = "node %d accepts a %s of node %d that is %d ms old"
            facts = (node.id, TYPE_NAMES[message.type], message.src, age_us // 1000)
            self.broken("presence", template, *facts)
        if (node.id, node.boots) in receivers:
            template = "node %d accepts a %s of node %d twice"
            self.broken("presence", template, node.id, TYPE_NAMES[message.type], message.src)
        receivers.add((node.id, node.boots))
        self._accepted[node.id] = frame
        is_stuck = message.type == VOTE_REQUEST and _has_long_had_no_leader(node)
        if is_stuck or message.type == RELAY_REQUEST and message.via == node.id:
            self._asked_ms[node.id, node.boots] = node.clock_ms()

    def relays(self, node, frame: bytes) -> None:
        """Check that `node` may pass a copy of `frame` to its radio."""
        self.counts["relayed"] += 1
        if self._accepted.pop(node.id, None) != frame:
            template = "node %d relays a frame of node %d that it has not just accepted"
            self.broken("relaying", template, node.id, frame[4])
        if frame[1] in (VOTE_REQUEST, VOTE) and not _has_long_had_no_leader(node):
            self.broken("relaying", "node %d relays a %s", node.id, TYPE_NAMES[frame[1]])
        asked_ms = self._asked_ms.get((node.id, node.boots))
        limit_ms = _RELAYS_BEATS * node.config.settings.heartbeat_ms
        if asked_ms is None or node.clock_ms() - asked_ms > limit_ms:
            self.broken("relaying", "node %d relays without a recent request", node.id)

    def stepped(self, node):
        """Record that `node` has completed a step, in which it could write to its flash."""
        seen = self._seen[node.id]
        before_ms = node.local_ms(node.now_us) - _FORGETS_MS
        while seen.recent and seen.recent[0][0] <= before_ms:
            _, seen.restart_index = seen.recent.popleft()
        if node.raft.applied_index < len(self._committed_us):
            self._check_freshness(node)

    def _check_freshness(self, node):
        index = node.raft.applied_index
        since_us = max(self._committed_us[index], self.clocks_wrong_until_us)
        lag_ms = (self.world.now_us - since_us) / 1000
        limit_ms = _FRESH_TIMEOUTS * node.raft.settings.election_max_ms
        if lag_ms > limit_ms and node.driver.replica.is_current():
            template = "node %d has a quorum, but has lacked entry %d for %d ms"
            self.broken("freshness", template, node.id, index + 1, lag_ms)

    def writing(self, node):
        """Check that the commit index of `node` does not rely on the flash write it begins."""
        if node.raft.commit_index > self._seen[node.id].commit_index:
            self.after(node)

    def after(self, node):
        """Check `node` after it has handled an event."""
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
            node.apps.running_app,
        )
        # Fast path: most heartbeats change nothing that is checked.
        if state != seen.state or self.answers:
            seen.state = state
            self._changed(node, raft, log, seen)
        if node.driver.transport.drops["contradiction"]:
            template = "node %d has received a frame that contradicts its own state"
            self.broken("no node fails", template, node.id)
        if node.driver.replica.is_diverged:
            self.broken("no false alarm", "node %d is told that its store has diverged", node.id)
        fresh.clear()

    @property
    def store(self):
        """The state machine after all committed entries."""
        return self._state_machine

    def configurations(self):
        """Return the configurations in use: the last committed one, and each node's latest."""
        return [self._configurations[-1]] + [
            seen.configuration for seen in self._seen.values() if seen.configuration.members
        ]

    def all_equal(self):
        """Return True if every node is running and has applied every entry of every log."""
        end = len(self.committed)
        return all(
            b.alive and b.raft.applied_index == end and b.raft.log.last_index == end
            for b in self.world.nodes.values()
        )

    def finish(self):
        """Check that every log has all committed entries. Call it once all nodes have converged."""
        for node in self.world.alive():
            log = node.raft.log
            for i in range(log.base_index + 1, len(self.committed) + 1):
                if log.entry(i) != self.committed[i - 1]:
                    template = "node %d holds %s at index %d, but %s was committed"
                    facts = (node.id, log.entry(i), i, self.committed[i - 1])
                    self.broken("durability", template, *facts)

    # The properties.

    def _changed(self, node, raft, log, seen):
        if log.base_index > seen.commit_index:
            # A node may append or overwrite entries, commit them and compact them in a single step,
            # if it is the only voter or has already overheard enough acks.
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
        if raft.applied_index != seen.applied_index:
            seen.recent.append((node.clock_ms(), raft.applied_index))
        seen.applied_index = raft.applied_index

    def _compacted(self, node, log, seen):
        """Check that a snapshot ends at a committed entry. The store digest checks its contents."""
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
            template = (
                "node %d has a snapshot up to entry %d of term %d, but %d entries are committed"
            )
            self.broken("state machine safety", template, node.id, base, log.base_term, known)
        if base != seen.base_index:
            # Compacted entries are committed, or were in the log before this event.
            seen.base_index = base
            seen.entries[: min(base, known)] = self.committed[: min(base, known)]

    def _skips(self, applied, index):
        """Return True if the state machine skipped a command between `applied` and `index`."""
        given = [at for at, _ in self._commands]
        executed = self._executions
        return any(at in executed and at not in given for at in range(applied + 1, index + 1))

    def _snapshot_is_right(self, node, taken):
        """Check the snapshot's configuration and the sessions against the committed entries."""
        expected = self._configuration_at(taken.index)
        if taken.configuration.members != expected.members:
            template = "node %d has a snapshot up to entry %d with the members %s, expected %s"
            facts = (node.id, taken.index, taken.configuration.members, expected.members)
            self.broken("membership", template, *facts)
        if (
            snapshot_digest(node.raft.sessions.snapshot_parts())
            != self._tables[node.raft.applied_index]
        ):
            template = "the sessions of node %d after entry %d do not match the committed entries"
            self.broken("store", template, node.id, node.raft.applied_index)

    def _configuration_at(self, index):
        return self._configurations[min(index, len(self._configurations) - 1)]

    def leads(self, term, node_id):
        if term not in self.leaders:
            self.counts["elections"] += 1
            self.counts["transfers"] += self._transfer_targets.get(term) == node_id
        super().leads(term, node_id)

    def _votes(self, node, term, who, candidate):
        first = self.votes.setdefault((term, who), candidate)
        if first != candidate:
            template = "node %d votes for %s and for %s in term %d"
            facts = (node.id, format_identity(first), format_identity(candidate), term)
            self.broken("one vote per term", template, *facts)
        durable = node.durable
        if durable.term == term and durable.vote != candidate:
            template = "node %d votes for %s in term %d, but its flash holds a vote for %s"
            facts = (node.id, format_identity(candidate), term, format_identity(durable.vote))
            self.broken("durable before sent", template, *facts)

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
        self._committed_us.append(self.world.now_us)
        self._index = index
        self._sessions.apply(index, entry[1], entry[2])
        self._digests.append(self._state_machine.digest())
        self._tables.append(snapshot_digest(self._sessions.snapshot_parts()))
        self.counts["apps"] += entry[1] == METADATA
        self._apps.add(self._sessions.metadata[metadata.APP])
        before = self._configurations[-1]
        is_change = entry[1] == CONFIGURATION
        self._configurations.append(membership.decode(entry[2]) if is_change else before)
        self.counts["changes"] += self._configurations[-1].members != before.members

    def _execute(self, command):
        """Apply `command`, from the committed entry at `_index`, to the reference state machine."""
        self._once(self._index, command)
        self.applied.append(Applied(self.world.now_us, self._index, command))
        code = self._apply(command)
        self._executions.setdefault(self._index, {})[command] = code
        return code

    def _once(self, index, command):
        if self._proposal_counts.get(command) != 1:
            return  # proposed more than once: the copies are indistinguishable
        first_index = self._committed_at.setdefault(command, index)
        if first_index != index:
            template = "the command %s is applied at index %d and again at %d"
            self.broken("exactly once", template, command.hex(), first_index, index)
        if command in self._rejected:
            self._was_rejected(self._rejected[command], index)

    def _was_rejected(self, proposal, index):
        template = "node %d definitely rejected %s (code %d), but it is applied at index %d"
        self.broken(
            "exactly once", template, proposal.node, proposal.command.hex(), proposal.code, index
        )

    def _applied(self, node, raft, seen):
        for index, command in self._commands:
            if command not in self._executions.get(index, ()):
                entry = self.committed[index - 1] if index <= len(self.committed) else None
                template = "node %d applies %s at index %d, but the committed entry is %s"
                self.broken("state machine safety", template, node.id, command.hex(), index, entry)
        self._commands.clear()
        for owner, taken in self._fresh_snapshots:
            self._snapshot_is_right(owner, taken)
        self._fresh_snapshots.clear()
        if raft.applied_index > raft.commit_index:
            template = "node %d has applied up to %d and committed up to %d"
            facts = (node.id, raft.applied_index, raft.commit_index)
            self.broken("state machine safety", template, *facts)
        if raft.applied_index != seen.applied_index:
            if node.driver.state_machine.digest() != self._digests[raft.applied_index]:
                template = (
                    "node %d has %s after entry %d, which does not match the committed entries"
                )
                values = contents(node.driver.state_machine)
                self.broken("store", template, node.id, values, raft.applied_index)

        if node.apps.running_app not in self._apps:
            template = "node %d runs app %d, which was never committed"
            self.broken("apps", template, node.id, node.apps.running_app)

    def _answered(self, proposal):
        if proposal.code == COMMITTED:
            known = proposal.index <= len(self.committed) and self.committed[proposal.index - 1]
            right = known and proposal.command in known[2]
            if not right or proposal.term not in (0, known[0]):
                template = "node %d reported %s as committed in entry %d of term %d, but that is %s"
                facts = (
                    proposal.node,
                    proposal.command.hex(),
                    proposal.index,
                    proposal.term,
                    known,
                )
                self.broken("durability", template, *facts)
        elif proposal.code >= REJECTED and self._proposal_counts[proposal.command] == 1:
            code = self._executions.get(proposal.index, {}).get(proposal.command)
            if code is not None:
                # The state machine itself rejected the command, so the codes must match.
                if code != proposal.code:
                    self._was_rejected(proposal, proposal.index)
                return
            self._rejected[proposal.command] = proposal
            if proposal.command in self._committed_at:
                self._was_rejected(proposal, self._committed_at[proposal.command])

    def broken(self, name, template, *facts):
        raise self.world.violation(name, template % facts)
