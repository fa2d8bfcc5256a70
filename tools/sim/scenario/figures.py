"""The scenario commands with which a lesson draws an argument at its next step.

Each checks its claim against the nodes, and computes its labels. So a figure is true of the run.
"""

from abc import ABC, abstractmethod
from collections.abc import Collection

from raftnow.client.observer.state.report import NodeFacts
from raftnow.client.observer.timeline.staging import Figure, Group
from raftnow.raft.wire.configuration import decode
from raftnow.raft.wire.message import CONFIGURATION, LEADER, id_of
from raftnow.tools.sim.actions.syntax import CommandError, form
from raftnow.tools.sim.scenario.recorder import report_of
from raftnow.tools.sim.world import World


class FigureCommands(ABC):
    """The commands of ScenarioRunner that add to `next_figure`."""

    next_figure = Figure()

    @property
    @abstractmethod
    def world(self) -> World: ...

    def _facts(self, node_id: int) -> NodeFacts:
        return report_of(self.world, self.world.nodes[node_id]).facts

    def _voters(self) -> list[int]:
        return [node_id for node_id in self.world.nodes if self._facts(node_id)["votes"]]

    def _add_group(
        self, ids: Collection[int], voters: Collection[int], label: str, is_fact: bool
    ) -> None:
        if not set(ids) <= set(voters) or 2 * len(set(ids)) <= len(voters):
            raise CommandError(f"list a majority of the voters {_listed(voters)}")
        groups = *self.next_figure.groups, Group(frozenset(ids), label, is_fact)
        if len(groups) > 2:
            raise CommandError("a step draws at most two groups")
        self.next_figure = self.next_figure._replace(groups=groups)

    @form("group IDS")
    def group_of_voters(self, ids: list[int]) -> None:
        """Outline these nodes as an example of a majority that could elect a leader."""
        voters = self._voters()
        self._add_group(ids, voters, f"any {len(voters) // 2 + 1} votes\nelect a leader", False)

    @form("group IDS with N")
    def group_of_holders(self, ids: list[int], index: int) -> None:
        """Outline these nodes, which must be exactly the voters that have committed entry N."""
        committed = self.world.checks.committed
        if not 0 < index <= len(committed):
            raise CommandError(f"entry {index} is not committed, so no majority protects it")
        term, _, _ = committed[index - 1]
        voters = self._voters()
        holders = [each for each in voters if self.world.nodes[each].durable.holds(index, term)]
        if set(ids) != set(holders):
            raise CommandError(f"the voters with entry {index} are {_listed(holders)}")
        self._add_group(ids, voters, f"have entry {index}\nof term {term}\n(committed)", True)

    @form("group IDS of N")
    def group_of_list(self, ids: list[int], index: int) -> None:
        """Outline these nodes as a majority of the voters that committed entry N lists."""
        entries = enumerate(self.world.checks.committed, 1)
        lists = {at: data for at, (_, kind, data) in entries if kind == CONFIGURATION}
        if index not in lists:
            raise CommandError(f"entry {index} is not a committed list of members")
        voters = [id_of(voter) for voter in decode(lists[index]).voters]
        is_new = set(voters) == set(self._voters())
        self._add_group(ids, voters, "a new\nmajority" if is_new else "an old\nmajority", is_new)

    @form("compare IDS > IDS", "compare IDS")
    def compare(self, ahead: list[int], behind: Collection[int] = ()) -> None:
        """Mark the last entries of these nodes. Those before `>` must all have a higher term, or
        all have the same term and a longer log (§5.4.1). Without `>`, all must have the same term.
        """
        if self.next_figure.compared:
            raise CommandError("a step draws only one comparison")
        logs = {node_id: self._facts(node_id)["log"] for node_id in (*ahead, *behind)}
        terms = {node_id: log.term_at(log.last) or 0 for node_id, log in logs.items()}
        if not all(terms.values()):
            raise CommandError("an empty log has no last entry to compare")
        pairs = [(one, other) for one in ahead for other in behind]
        if pairs and all(terms[one] > terms[other] for one, other in pairs):
            labels = "higher term", "lower term"
        elif len(set(terms.values())) > 1:
            raise CommandError(f"the last entries have the terms {_listed(terms.values())}")
        elif all(logs[one].last > logs[other].last for one, other in pairs):
            labels = ("longer", "shorter") if pairs else ("same term", "")
        else:
            lengths = _listed([log.last for log in logs.values()])
            raise CommandError(f"the logs have the lengths {lengths}")
        compared = tuple((each, labels[0] if each in ahead else labels[1]) for each in logs)
        self.next_figure = self.next_figure._replace(compared=compared)

    @form("prefix N")
    def prefix(self, index: int) -> None:
        """Mark all logs as equal up to entry N, which must have the same term in each (§5.3)."""
        terms = [self._facts(node_id)["log"].term_at(index) or 0 for node_id in self.world.nodes]
        if len(set(terms)) > 1 or not all(terms):
            raise CommandError(f"the logs have the terms {_listed(terms)} at index {index}")
        self.next_figure = self.next_figure._replace(prefix=index)

    @form("count N")
    def count(self, index: int) -> None:
        """Show the leader's acks for its uncommitted entry N, even if that is of an older term."""
        nodes = map(self._facts, self.world.nodes)
        if not any(
            node["role"] == LEADER and node["commit_index"] < index <= node["last_index"]
            for node in nodes
        ):
            raise CommandError(f"no leader has an uncommitted entry {index}")
        self.next_figure = self.next_figure._replace(counted=index)


def _listed(numbers: Collection[int]) -> str:
    return ", ".join(map(str, numbers))
