"""Checks the safety properties of Raft: Figure 3 of the paper, and changes of the members.

The simulator (tools.sim.checks) and the exploration (rigs.explore) both use it. It looks at a
core after each of its steps. A committed entry is compared once, and then not again.
"""

from collections import Counter

from raftnow.host_ui.model.trace_checker import spell
from raftnow.raft import membership
from raftnow.raft.core import Raft
from raftnow.raft.message import CANDIDATE, CONFIGURATION, FOLLOWER, LEADER
from raftnow.raft.names import ROLE_NAMES

_NOBODY = membership.Configuration()


class Seen:
    """The state of a core after its last step. `entries`: its log, from entry 1 on."""

    def __init__(self, term=0, role=FOLLOWER, commit_index=0, entries=()):
        self.term = term
        self.role = role
        self.commit_index = commit_index
        self.entries = list(entries)
        self.configuration = _NOBODY


class SafetyChecks:
    """What all cores have done so far. A subclass knows the nodes: it must define `broken`,
    `holders` and `others`."""

    def __init__(self):
        self.leaders = {}  # term -> number of the node
        self.committed = []  # all committed entries; the first node to commit one defines it
        self.committed_in = []  # for each of them, the term of that node at that moment
        self.entries = {}  # (index, term) -> (entry, term of the entry before it)
        self.counts = Counter()  # how often each kind of event has happened
        self._known_changes = set()  # (index, term) of configurations that were checked

    def broken(self, name, what, *facts):
        """Raise an exception: the property `name` does not hold."""
        raise NotImplementedError

    def holders(self, index, term):
        """The identities of the nodes that have this entry on flash."""
        raise NotImplementedError

    def others(self):
        """(number, core) of all nodes that have power."""
        raise NotImplementedError

    def check_step(self, node_id, raft, seen, durable_term):
        """Check the core `raft` of node `node_id` after a step. `seen` is its state before the
        step, and is updated. `durable_term`: the term on its flash."""
        log = raft.log
        if raft.term < seen.term:
            what = "the term of node %d fell from %d to %d"
            self.broken("monotonicity", what, node_id, seen.term, raft.term)
        if raft.commit_index < seen.commit_index:
            what = "the commit index of node %d fell from %d to %d"
            self.broken("monotonicity", what, node_id, seen.commit_index, raft.commit_index)
        if raft.commit_index > log.last_index:
            what = "node %d commits up to %d, its log ends at %d"
            self.broken("state machine safety", what, node_id, raft.commit_index, log.last_index)
        leads = raft.role == LEADER
        leads_on = leads and seen.role == LEADER and raft.term == seen.term
        if raft.role == seen.role == CANDIDATE and raft.term == seen.term:
            self._stable_candidate(node_id, raft, seen)
        self._append_only(node_id, raft, seen, leads_on)
        self._log_matching(node_id, raft, seen, durable_term)
        if leads and not leads_on:
            self.leads(raft.term, node_id)
            for index, term in enumerate(self.committed_in, 1):
                if term < raft.term:
                    self._complete(node_id, raft, index)
        for index in range(seen.commit_index + 1, raft.commit_index + 1):
            self.commits(node_id, raft, seen, index)
        seen.term = raft.term
        seen.configuration = raft.configuration
        seen.role = raft.role
        seen.commit_index = raft.commit_index

    def leads(self, term, node_id):
        """Node `node_id` leads `term`."""
        if self.leaders.setdefault(term, node_id) != node_id:
            what = "nodes %d and %d both lead term %d"
            self.broken("election safety", what, self.leaders[term], node_id, term)

    def _stable_candidate(self, node_id: int, raft: Raft, seen: Seen) -> None:
        """A candidate keeps the log, and so the configuration, with which it asked for votes. This
        fails long before election safety does, which also needs two changes of the voters."""
        before = (len(seen.entries), seen.entries[-1][0] if seen.entries else 0)
        after = (raft.log.last_index, raft.log.last_term)
        if after != before:
            what = "candidate %d campaigned with last (index, term) %s in term %d, and now has %s"
            self.broken("stable candidate", what, node_id, before, raft.term, after)

    def _append_only(self, node_id, raft, seen, leads_on):
        """No node removes committed entries, and a leader removes no entry at all."""
        log = raft.log
        keeps = len(seen.entries) if leads_on else seen.commit_index
        name = "leader append-only" if leads_on else "state machine safety"
        if log.last_index < keeps:
            what = "%s %d shortens its log from %d to %d entries, commit index %d"
            facts = (ROLE_NAMES[raft.role], node_id, len(seen.entries), log.last_index)
            self.broken(name, what, *facts, raft.commit_index)
        for index in range(max(seen.commit_index, log.base_index) + 1, keeps + 1):
            if log.entry(index) != seen.entries[index - 1]:
                what = "leader %d replaces %s at index %d by %s"
                self.broken(name, what, node_id, seen.entries[index - 1], index, log.entry(index))

    def _log_matching(self, node_id, raft, seen, durable_term):
        """An index and a term determine the entry and the term before it, and so, by induction, all
        entries before it. Entries that were committed earlier were checked then."""
        log = raft.log
        first = max(seen.commit_index, log.base_index) + 1
        held = seen.entries[first - 1 :]
        del seen.entries[first - 1 :]
        before = log.term_at(first - 1)
        for index in range(first, log.last_index + 1):
            entry = log.entry(index)
            known = (entry, before)
            if entry[0] <= durable_term:
                # A newer entry is not yet on flash: a power cut may remove it, and no node has
                # heard of it.
                known = self.entries.setdefault((index, entry[0]), known)
            if known != (entry, before):
                what = "node %d holds %s behind term %d at index %d, elsewhere it is %s behind %d"
                self.broken("log matching", what, node_id, entry, before, index, *known)
            if entry[1] == CONFIGURATION and (index, entry[0]) not in self._known_changes:
                self._known_changes.add((index, entry[0]))
                self._one_voter_changes(node_id, raft, index, entry)
            if entry[0] > raft.term or entry[0] < before:
                what = "node %d in term %d holds an entry of term %d behind one of %d, index %d"
                self.broken("log matching", what, node_id, raft.term, entry[0], before, index)
            before = entry[0]
            seen.entries.append(entry)
        if seen.entries[first - 1 : first - 1 + len(held)] != held:
            self.counts["truncations"] += 1

    def _one_voter_changes(self, node_id, raft, index, entry):
        before = membership.find_newest(raft, index - 1)[1].voters
        after = membership.decode(entry[2]).voters
        changed = [who for who in before + after if (who in before) != (who in after)]
        if len(changed) > 1:
            what = "node %d holds a configuration at index %d that changes the voters %s at once"
            self.broken("membership", what, node_id, index, [spell(who) for who in changed])

    def _complete(self, node_id, raft, index):
        """§5.4.3: the leader `raft` has the entry at `index`, which was committed in an earlier
        term."""
        log, entry = raft.log, self.committed[index - 1]
        if index > log.base_index and (log.last_index < index or log.entry(index) != entry):
            held = log.entry(index) if index <= log.last_index else "nothing"
            what = "node %d leads term %d with %s at index %d, committed in term %d was %s"
            facts = (node_id, raft.term, held, index, self.committed_in[index - 1], entry)
            self.broken("leader completeness", what, *facts)

    def commits(self, node_id, raft, seen, index):
        """The core `raft` commits the entry at `index`."""
        entry = seen.entries[index - 1]
        if index <= len(self.committed):
            if self.committed[index - 1] != entry:
                what = "node %d commits %s at index %d, elsewhere %s is committed there"
                facts = (node_id, entry, index, self.committed[index - 1])
                self.broken("state machine safety", what, *facts)
            return
        holders = self.holders(index, entry[0])
        # One step may commit an entry and then change the members: either majority will do.
        for counted in (seen.configuration, raft.configuration):
            voters = [who for who in counted.voters if who in holders]
            if counted.voters and len(voters) >= counted.majority:
                break
        else:
            what = "node %d commits entry %d of term %d, which is on the flash of %s only"
            facts = (node_id, index, entry[0], ", ".join(map(spell, holders)) or "nobody")
            self.broken("durable majority", what, *facts)
        self.committed.append(entry)
        self.committed_in.append(raft.term)
        for number, other in self.others():
            # There may be a leader of a later term already.
            if other.role == LEADER and other.term > raft.term:
                self._complete(number, other, index)
