"""Clusters of RawNode, built from the names that `raftnow.raft` exports and nothing else."""

from collections import namedtuple

from raftnow.raft import (
    BUSY,
    COMMAND_MAX,
    COMMITTED,
    INDETERMINATE,
    LEADER,
    LEARNER,
    NO_LEADER,
    REMOVED,
    VOTER,
    ChangePending,
    NotLeader,
    RawNode,
    Settings,
)
from tests.rigs.portable.rng import Rng

Delivery = namedtuple("Delivery", ("arrival_ms", "receiver", "frame"))


class History:
    """A state machine that lists its commands. A command's output is its position in the list."""

    def __init__(self):
        self.commands = []

    def apply(self, command):
        """Append `command` without its padding, and return its position, counted from 1."""
        self.commands.append(command.rstrip())
        return len(self.commands)

    def snapshot(self):
        return b" ".join(self.commands)

    def restore(self, data):
        self.commands = data.split()


class Cluster:
    """Nodes that are ticked only at their deadlines, with their storage and their network."""

    def __init__(self, ids=(1, 2, 3), voters=(1, 2, 3), seed=1, settings=None):
        self.ids = ids
        self.voters = voters
        self.settings = settings
        self.rng = Rng(seed)
        self.now_ms = 1_000_000
        # Only running nodes are in `nodes`. A node's `records` outlast its crashes.
        self.nodes = {}
        self.histories = {}
        self.records = {node_id: [] for node_id in ids}
        self.in_flight = []
        for node_id in ids:
            self.start(node_id)

    def start(self, node_id):
        history = History()
        self.histories[node_id] = history
        records = self.records[node_id]
        self.nodes[node_id] = RawNode(node_id, self.voters, history, self.settings, None, records)

    def leader(self):
        return [node for node in self.nodes.values() if node.status().role == LEADER][0]

    def follower_id(self):
        return [node_id for node_id in self.ids if self.nodes[node_id] is not self.leader()][0]

    def write(self, node, command):
        """Propose `command` on `node`, and return its result."""
        results = []
        node.propose(command, lambda result, _: results.append(result))
        while not results:
            self.run(5)
        return results[0]

    def run(self, duration_ms):
        for _ in range(duration_ms // 5):
            self.now_ms += 5
            arrived = [each for each in self.in_flight if each.arrival_ms <= self.now_ms]
            self.in_flight = [each for each in self.in_flight if each.arrival_ms > self.now_ms]
            for node_id in sorted(self.nodes):
                node = self.nodes[node_id]
                for _, receiver, frame in arrived:
                    if receiver == node_id:
                        node.step(frame, self.now_ms)
                if node.deadline_ms() <= self.now_ms:
                    node.tick(self.now_ms)
                    self.finish_step(node_id)

    def finish_step(self, node_id):
        self.persist(node_id)
        for frame in self.nodes[node_id].advance():
            for receiver in self.ids:
                self.send(node_id, receiver, frame)

    def persist(self, node_id):
        record = self.nodes[node_id].ready()
        if record is not None:
            # A record with a snapshot replaces all earlier records.
            earlier = [] if record.snapshot else self.records[node_id]
            self.records[node_id] = earlier + [record]

    def send(self, sender, receiver, frame):
        self.in_flight.append(Delivery(self.now_ms, receiver, frame))


class RandomRun(Cluster):
    """Random requests under random faults, with checks of all that a user can observe."""

    # The node that returns from a crash with old records, or with none.
    FORGETFUL = 5

    def __init__(self, seed):
        settings = Settings(snapshot_entries=12, keep_entries=2, log_bytes=2048)
        super().__init__((1, 2, 3, 4, 5), (1, 2, 3), seed, settings)
        self.is_faulty = True
        self.isolated = []
        self.leaders = {}  # {term: id}
        self.longest = []  # the longest history of any node
        # Maps each command to its result code. The code is None while the command is pending.
        self.results = {}
        # {token of a pending request: the node that must report the result}
        self.pending = {}
        self.events = set()

    def play(self, seconds):
        """Act at random for `seconds`, then end the faults and check the result. Return self."""
        acts_per_second = 50
        for _ in range(acts_per_second * seconds):
            self.act(self.rng.pick(self.ids))
            self.run(1000 // acts_per_second)
        self.recover()
        return self

    def act(self, node_id):
        """Give a running node a random request, or maybe restart a crashed one.

        Sometimes this call also picks a new network partition.
        """
        rng = self.rng
        if rng.one_in(60):
            self.isolated = [each for each in self.ids if rng.one_in(4)]
        if node_id not in self.nodes:
            if rng.one_in(3):
                self.restart(node_id)
        elif rng.one_in(4):
            self.administer(self.nodes[node_id], rng.pick(self.ids))
        elif rng.one_in(3):
            self.read(node_id)
        else:
            self.propose(node_id)

    def restart(self, node_id):
        """Start a crashed node. The FORGETFUL node may have lost its latest records."""
        # Raft tolerates lost records only on a node that never votes.
        if node_id == self.FORGETFUL:
            records = self.records[node_id]
            kept = self.rng.below(len(records) + 1)
            del records[kept:]
        self.start(node_id)

    def propose(self, node_id):
        """Propose a unique command. Check that it is ordered after all commands applied so far."""
        command = b"%d" % len(self.results)
        history = self.histories[node_id]
        applied_before = len(self.longest)

        def done(code, output):
            del self.pending[command]
            self.results[command] = code
            if code == COMMITTED:
                # The output is the command's position in the history, counted from 1.
                assert output > applied_before
                assert history.commands[output - 1] == command

        self.results[command] = None  # no result yet
        self.pending[command] = self.nodes[node_id]
        padding = b" " * self.rng.number(0, COMMAND_MAX - len(command))
        self.nodes[node_id].propose(command + padding, done)

    def read(self, node_id):
        """Start a read, and check that it sees every command that any node has applied so far."""
        token = object()
        history = self.histories[node_id]
        applied_before = len(self.longest)

        def done(code):
            del self.pending[token]
            if code == COMMITTED:
                assert len(history.commands) >= applied_before, "a read is stale"
                self.events.add("read")

        self.pending[token] = self.nodes[node_id]
        self.nodes[node_id].read(done)

    def administer(self, node, target_id):
        """Ask `node` to give `target_id` a random role, or to transfer the leadership to it."""
        # None stands for a transfer. Repeating a role makes it more likely.
        role = self.rng.pick((LEARNER, LEARNER, VOTER, VOTER, VOTER, VOTER, REMOVED, None))
        if target_id == self.FORGETFUL:
            # This node loses records, so it must never vote.
            role = LEARNER
        try:
            if role is None:
                node.transfer(target_id)
            else:
                node.change_member(target_id, role)
        except (NotLeader, ChangePending, ValueError):
            # A random request is often refused. Only accepted requests count as events.
            return

        events = {LEARNER: "learner", VOTER: "voter", REMOVED: "removal", None: "transfer"}
        self.events.add(events[role])

    def finish_step(self, node_id):
        """Persist, send and check. Under faults, the node sometimes crashes instead."""
        if self.is_faulty and self.rng.one_in(300):
            if self.rng.one_in(2):
                # The node crashes after it has stored its records, but before it has sent its
                # frames.
                self.persist(node_id)
            del self.nodes[node_id]
            self.events.add("crash")
            return
        super().finish_step(node_id)
        self.check(node_id)

    def send(self, sender, receiver, frame):
        """Put `frame` in flight. Under faults, it may be lost, duplicated, delayed or damaged."""
        rng = self.rng
        is_on_same_side = (sender in self.isolated) == (receiver in self.isolated)
        if not self.is_faulty:
            super().send(sender, receiver, frame)
        elif is_on_same_side:
            copies = rng.pick((0, 1, 1, 1, 1, 1, 1, 2))
            for _ in range(copies):
                delay_ms = rng.below(1000 if rng.one_in(30) else 15)
                copy = rng.damaged(frame) if rng.one_in(50) else frame
                self.in_flight.append(Delivery(self.now_ms + delay_ms, receiver, copy))

    def check(self, node_id):
        """Assert that each term has one leader, and that the node's history agrees with others."""
        status = self.nodes[node_id].status()
        commands = self.histories[node_id].commands
        if status.leader is not None:
            first_known_leader = self.leaders.setdefault(status.term, status.leader)
            assert status.leader == first_known_leader
        # If this node is ahead of all others, it extends the longest history.
        new_commands = commands[len(self.longest) :]
        self.longest += new_commands
        assert commands == self.longest[: len(commands)], "the state machines differ"

    def recover(self):
        """End the faults. Then every request must get its result, and all members must catch up."""
        self.is_faulty = False
        for node_id in self.ids:
            if node_id not in self.nodes:
                self.start(node_id)
        self.run(4000)
        # No running node may have a pending request. Requests that were lost in a crash do not
        # count here: they refer to the node's old object, which the restart has replaced.
        assert not any(node in self.nodes.values() for node in self.pending.values())

        status = self.leader().status()
        members = status.voters + status.learners
        proposed_under_faults = len(self.results)
        for node_id in members:
            self.propose(node_id)
        self.run(500)
        assert all(self.histories[node_id].commands == self.longest for node_id in members)
        # The commands that were proposed after the faults must all be committed.
        for number in range(proposed_under_faults, len(self.results)):
            assert self.results[b"%d" % number] == COMMITTED
        # For each result code, how many times the command can appear in the history. None means
        # that the proposing node crashed before it reported a result.
        copies = {COMMITTED: (1,), NO_LEADER: (0,), BUSY: (0,), INDETERMINATE: (0, 1), None: (0, 1)}
        for command, code in self.results.items():
            assert self.longest.count(command) in copies[code], (command, code)
