"""The bounds of every search, and how to run one."""

import re
import resource
from dataclasses import dataclass, replace
from typing import NamedTuple

from tests.rigs.spec import tlc

_INVARIANTS = (
    "ElectionSafety LogMatching LeaderCompleteness StateMachineSafety"
    " LinearizableReads LinearizableLeaseReads LeaseSafety"
)
_STEPS = 150  # the length of each simulated behaviour


@dataclass(frozen=True)
class RaftBounds:
    """The constants of spec/Bounded.tla.

    Attributes:
        voters: The size of the initial configuration, or 0 for all nodes.
        opening: The steps with which every behaviour begins, separated by commas. "GrantVote 2 3"
            means that node 2 takes that action, and then node 3.
        omitted: The actions that no node takes after the opening.
        only: Steps in the same form as `opening`. After the opening, only the nodes named here take
            these actions.
        behaviours: If not 0, TLC simulates this many random behaviours (spec/Sampled.tla) instead
            of visiting every state.
    """

    nodes: int = 3
    voters: int = 0
    terms: int = 2
    index: int = 1
    changes: int = 0
    slow_writes: bool = False
    omitted: str = ""
    opening: str = ""
    only: str = ""
    behaviours: int = 0

    def __str__(self) -> str:
        nodes = f"{self.nodes} nodes"
        if self.voters:
            nodes += f" ({self.voters} voting)"
        proposals = f"proposals up to index {self.index}" if self.index > 1 else "no proposals"

        parts = [nodes, f"term ≤ {self.terms}", proposals]
        if self.changes:
            parts.append(f"changes ≤ {self.changes}")
        if self.slow_writes:
            parts.append("torn writes")
        if self.omitted:
            parts.append("no " + "/".join(self.omitted.split()))
        for action, node in _parse_steps(self.only):
            parts.append(f"{action} only by node {node.removeprefix('n')}")
        if self.opening:
            parts.append(f"{len(_parse_steps(self.opening))} opening steps")
        if self.behaviours:
            parts.append(f"{self.behaviours} behaviours of {_STEPS} steps")
        return ", ".join(parts)

    def run(self, disabled: set[str], seed: int) -> str:
        """Return TLC's output for a search in which the `disabled` guards are switched off."""
        nodes = [tlc.Raw(f"n{n}") for n in range(1, self.nodes + 1)]
        voters = set(nodes[: self.voters]) if self.voters else set(nodes)
        opening = _parse_steps(self.opening)
        only = _parse_steps(self.only)
        # An action in `omitted` is forbidden for all nodes. An action in `only` is forbidden for
        # all nodes except those that `only` names.
        restricted = self.omitted.split() + [action for action, _ in only]
        forbidden_steps = {(action, node) for action in restricted for node in nodes} - set(only)
        constants = {
            "Node": set(nodes),
            "InitialVoters": voters,
            "SlowWrites": self.slow_writes,
            "Disabled": disabled,
            "MaxTerm": self.terms,
            "MaxIndex": self.index,
            "MaxChanges": self.changes,
            "Omitted": forbidden_steps,
            "Opening": opening,
        }
        definitions = f"CONSTANTS {', '.join(nodes)}\n"
        config = f"INVARIANTS {_INVARIANTS} {_model_values([*nodes, 'Nobody'])}"
        is_simulation = self.behaviours != 0
        if is_simulation:
            config += " INIT SampledInit NEXT SampledNext"
            options = f"-simulate num={self.behaviours} -depth {_STEPS} -seed {seed}"
            return tlc.run("Sampled", constants, config, definitions, options.split())

        # Voters are interchangeable, unless they appear in `opening` or `only`.
        interchangeable = voters - {node for _, node in opening + only}
        definitions += f"Symmetry == Permutations({tlc.literal(interchangeable)})"
        config += " INIT BoundedInit NEXT BoundedNext VIEW View"
        if len(interchangeable) > 1:
            config += " SYMMETRY Symmetry"
        return tlc.run("Bounded", constants, config, definitions)


@dataclass(frozen=True)
class LeaderLeaseBounds:
    """The constants of spec/LeaderLease.tla. Times are in ticks."""

    grant: int = 2
    drift: int = 1
    terms: int = 4

    def __str__(self) -> str:
        return f"1 voter, grant {self.grant}, drift {self.drift}, term ≤ {self.terms}"

    def run(self, disabled: set[str], seed: int) -> str:
        """Return TLC's output for a search in which the `disabled` guards are switched off."""
        constants = {
            "Grant": self.grant,
            "Drift": self.drift,
            "Disabled": disabled,
            # The leader has term 2, so that a TimeoutNow of term 1 is stale.
            "Term": 2,
            "MaxTerm": self.terms,
        }
        return tlc.run("LeaderLease", constants, "INIT Init NEXT Next INVARIANT GrantIsKept")


@dataclass(frozen=True)
class LockBounds:
    """The constants of spec/Leases.tla. Times are in ticks."""

    contenders: int = 2
    ttl: int = 3
    drift: int = 1
    margin: int = 1
    terms: int = 1

    def __str__(self) -> str:
        return (
            f"{self.contenders} contenders, TTL {self.ttl}, drift {self.drift},"
            f" margin {self.margin}, term ≤ {self.terms}"
        )

    def run(self, disabled: set[str], seed: int) -> str:
        """Return TLC's output for a search in which the `disabled` guards are switched off."""
        contenders = [tlc.Raw(f"c{n}") for n in range(1, self.contenders + 1)]
        constants = {
            "TTL": self.ttl,
            "Drift": self.drift,
            "Margin": self.margin,
            "Contender": set(contenders),
            "MaxTerm": self.terms,
            "Disabled": disabled,
        }
        definitions = f"CONSTANTS {', '.join(contenders)}\n"
        definitions += f"Symmetry == Permutations({tlc.literal(set(contenders))})"
        config = "INIT Init NEXT Next VIEW View SYMMETRY Symmetry INVARIANTS MutualExclusion "
        # LeaseOutlivesBody is stronger than MutualExclusion, and is checked only if all guards are
        # enabled. Otherwise it would fail before MutualExclusion, and the counterexample would end
        # before a second holder enters the lock.
        if not disabled:
            config += "LeaseOutlivesBody "
        config += _model_values([*contenders, "Nobody"])
        return tlc.run("Leases", constants, config, definitions)


Bounds = RaftBounds | LeaderLeaseBounds | LockBounds


class Search(NamedTuple):
    """A search that must find no violation within `bounds`.

    `control` names a guard of the specification. With that guard disabled, the search must find a
    violation, which shows that the bounds are wide enough to reveal a bug.
    """

    bounds: Bounds
    control: str


def _parse_steps(text: str) -> list[tuple[str, tlc.Raw]]:
    """Parse text like "Campaign 1, UpdateTerm 2 3" into an (action, node) for each node named."""
    steps = []
    for part in text.split(","):
        if part.strip():
            action, *nodes = part.split()
            steps += [(action, tlc.Raw("n" + node)) for node in nodes]
    return steps


def _model_values(names: list[str]) -> str:
    """Return the TLC configuration that makes each name a value equal only to itself."""
    return "CONSTANTS " + " ".join(f"{name} = {name}" for name in names)


def _elect(leader: int, voters: str) -> str:
    """Return the steps in which `voters`, such as "2 3", elect `leader`."""
    return f"Campaign {leader}, UpdateTerm {voters}, GrantVote {voters}, BecomeLeader {leader},"


# Node 1 leads term 1. Its first entry has reached node 2 and is committed.
_COMMITTED = _elect(1, "2") + "AcceptEntries 2, LeaderCommit 1,"
# Nodes 1 and 3 have led terms 1 and 2. Each has only its own entry.
_DIVERGED = _elect(1, "2") + "UpdateTerm 3," + _elect(3, "2")
# After _DIVERGED, node 1 leads term 3, and sends its entry of term 1 to node 2.
_FIGURE_8 = _DIVERGED + "UpdateTerm 1," + _elect(1, "2") + "AcceptEntries 2,"
# With slow writes: node 1 leads term 1, and has not written its first entry yet.
_UNWRITTEN = "Campaign 1, Persist 1, UpdateTerm 2, GrantVote 2, Persist 2, BecomeLeader 1,"
# With slow writes: node 3 campaigns, and node {0} votes for it.
_SLOW_ELECTION = "UpdateTerm 3, Campaign 3, Persist 3, UpdateTerm {0}, GrantVote {0}, Persist {0}"
_RARE = "StepDown Restart"
# Node 1 has won term 1 and committed its first entry, while node 2 is still a candidate.
_RIVAL = RaftBounds(
    4,
    3,
    terms=1,
    index=3,
    changes=2,
    omitted=_RARE + " Propose LearnCommit",
    opening="Campaign 1 2, UpdateTerm 3 4, GrantVote 3 4, BecomeLeader 1,"
    "AcceptEntries 3, LeaderCommit 1",
)
# A membership change is in progress when the elections begin.
_CHANGING = RaftBounds(
    index=2,
    changes=1,
    omitted=_RARE + " Propose LearnCommit",
    opening=_COMMITTED + "ChangeVoters 1",
)

QUICK = {
    "elections": Search(RaftBounds(omitted="Restart"), "a quorum grants the lease"),
    "torn writes": Search(
        RaftBounds(terms=1, slow_writes=True, omitted="StepDown"), "Vote after the write"
    ),
    "client writes": Search(
        RaftBounds(index=2, omitted=_RARE, opening=_elect(1, "2"), only="Campaign 2"),
        "leader's commit within the match",
    ),
    "changes beside a candidate": Search(
        replace(_RIVAL, only="OverheardCommit 4"), "a candidate's log is fixed"
    ),
    "a change and an election": Search(
        replace(_CHANGING, only="Campaign 2"), "one voter per change"
    ),
    "leader lease": Search(LeaderLeaseBounds(), "a grant withholds the vote"),
    "lock": Search(LockBounds(terms=3), "no leader lease beside a later leader"),
}
THOROUGH = {
    "Figure 8": Search(
        RaftBounds(terms=4, omitted=_RARE, opening=_FIGURE_8, only="Campaign 3"),
        "overheard commit of the current term",
    ),
    "changes beside a candidate, all overhear": Search(_RIVAL, "a candidate's log is fixed"),
    "two changes and an election": Search(
        replace(_CHANGING, index=3, changes=2, only="Campaign 2, OverheardCommit 3"),
        "one change at a time",
    ),
    "two changes and any elections": Search(
        replace(
            _CHANGING,
            index=3,
            changes=2,
            omitted=_CHANGING.omitted + " AcceptCatchUp OverheardCommit",
        ),
        "one change at a time",
    ),
    "lock, three contenders": Search(LockBounds(3, terms=2), "remove by compare-and-set"),
}
# Bounds that allow every action. A complete search would never end, so TLC samples at random.
SIMULATIONS = {
    "five nodes": Search(
        RaftBounds(5, 3, terms=6, index=8, changes=3, behaviours=500),
        "overheard commit counts only voters",
    ),
    "power cuts": Search(
        RaftBounds(terms=6, index=6, changes=2, slow_writes=True, behaviours=500),
        "Ack after the write",
    ),
}

# Each key is a guard. With that guard disabled, TLC must find a violation within the bounds.
NECESSARY = {
    "one vote per term": RaftBounds(terms=1),
    "the vote is persistent": RaftBounds(terms=1),
    "election restriction": RaftBounds(opening=_COMMITTED),
    "RequestVote after the write": RaftBounds(
        slow_writes=True,
        opening=_UNWRITTEN + "Persist 1, AcceptEntries 2, Persist 2, LeaderCommit 1, UpdateTerm 3,"
        "Persist 3, AcceptEntries 3, Campaign 3, UpdateTerm 2, GrantVote 2, Persist 2, Restart 3",
    ),
    "Vote after the write": RaftBounds(
        terms=1, slow_writes=True, opening="Campaign 1 2, Persist 1 2, UpdateTerm 3, GrantVote 3"
    ),
    "AppendEntries after the write": RaftBounds(
        slow_writes=True,
        opening=_UNWRITTEN
        + "AcceptEntries 2, Persist 2, OverheardCommit 2, Restart 1,"
        + _SLOW_ELECTION.format(1),
    ),
    "Ack after the write": RaftBounds(
        slow_writes=True,
        opening=_UNWRITTEN
        + "Persist 1, AcceptEntries 2, LeaderCommit 1, Restart 2,"
        + _SLOW_ELECTION.format(2),
    ),
    "own entry is durable": RaftBounds(
        slow_writes=True,
        opening=_UNWRITTEN
        + "Persist 1, AcceptEntries 2, OverheardCommit 2, Restart 2,"
        + _SLOW_ELECTION.format(2),
    ),
    "consistency check": RaftBounds(index=2, opening=_DIVERGED),
    "truncate only on a conflict": RaftBounds(opening=_COMMITTED),
    "reject a stale leader": RaftBounds(opening=_DIVERGED),
    "leader commits its own term": RaftBounds(terms=4, opening=_FIGURE_8 + "LeaderCommit 1"),
    "overheard commit of the current term": RaftBounds(
        terms=4, opening=_FIGURE_8 + "OverheardCommit 2"
    ),
    "overheard commit counts only voters": RaftBounds(
        4,
        3,
        opening=_elect(1, "2") + "UpdateTerm 3 4, AcceptEntries 4, OverheardCommit 4, Campaign 2",
    ),
    "acks of the current term": RaftBounds(terms=3, opening=_DIVERGED + "LeaderCommit 3"),
    "leader's commit within the match": RaftBounds(opening=_DIVERGED),
    "a new term resets the match": RaftBounds(
        5,
        opening=_elect(1, "2 3")
        + "AcceptEntries 2, UpdateTerm 5,"
        + _elect(5, "3 4")
        + "AcceptEntries 3 4",
    ),
    "truncation lowers the match": RaftBounds(terms=3, opening=_FIGURE_8),
    "a candidate's log is fixed": replace(_RIVAL, omitted=_RIVAL.omitted + " OverheardCommit"),
    "CatchUp from a newer log": RaftBounds(terms=3, opening=_DIVERGED + "AcceptEntries 2"),
    "CatchUp keeps committed entries": RaftBounds(terms=3, opening=_FIGURE_8),
    "one voter per change": RaftBounds(index=2, changes=1, opening=_COMMITTED + "ChangeVoters 1"),
    "one change at a time": RaftBounds(index=3, changes=2, opening=_COMMITTED + "ChangeVoters 1 1"),
    "own entry before a change": RaftBounds(
        4,
        terms=3,
        index=3,
        changes=1,
        opening=_elect(1, "2 3")
        + "AcceptEntries 2 3, LeaderCommit 1, LearnCommit 2, ChangeVoters 1,"
        + _elect(2, "3 4")
        + "ChangeVoters 2, AcceptEntries 3, LeaderCommit 2, UpdateTerm 1,"
        + _elect(1, "4"),
    ),
    "read index is the sent index": RaftBounds(terms=1),
    "a quorum confirms a read": RaftBounds(opening=_COMMITTED + _elect(2, "3")),
    "only later acks confirm a read": RaftBounds(opening=_COMMITTED + _elect(2, "3")),
    "a quorum grants the lease": RaftBounds(opening=_COMMITTED + _elect(2, "3")),
    "a leader lease starts with the heartbeat": LeaderLeaseBounds(),
    "a leader lease allows for drift": LeaderLeaseBounds(),
    "a grant withholds the vote": LeaderLeaseBounds(terms=3),
    "no grant to a stale leader": LeaderLeaseBounds(),
    "restart vote delay": LeaderLeaseBounds(),
    "a transfer revokes the lease": LeaderLeaseBounds(),
    "a stale TimeoutNow is ignored": LeaderLeaseBounds(),
    "acquire by compare-and-set": LockBounds(),
    "remove by compare-and-set": LockBounds(3),
    "subtract the drift": LockBounds(),
    "subtract the margin": LockBounds(),
    "an expiry is never forwarded": LockBounds(terms=2),
    "timers restart in each term": LockBounds(terms=2),
    "no leader lease beside a later leader": LockBounds(terms=2),
    "no read while an expiry is unsent": LockBounds(),
    "a renewal sees each expiry": LockBounds(),
    "a renewal needs an entry of its term": LockBounds(terms=3),
    "a renewal finds its own lease": LockBounds(),
    "a lease starts when the read begins": LockBounds(),
    "a read confirms the lock": LockBounds(),
}

# No search has shown that these guards are necessary. That is no reason to remove them from the
# code.
NOT_SHOWN = {
    "own vote is durable": RaftBounds(
        2, 1, terms=4, index=4, changes=2, slow_writes=True, behaviours=200
    ),
    "CatchUp of the current term": RaftBounds(terms=3, omitted=_RARE, opening=_DIVERGED),
    "overheard commit within the match": RaftBounds(terms=3, omitted="StepDown", opening=_FIGURE_8),
    "overheard configuration within the match": replace(_CHANGING, only="Campaign 2"),
}


def guards() -> set[str]:
    """Return the names of all guards in the specification."""
    text = "".join(path.read_text() for path in tlc.FOLDER.glob("*.tla"))
    return set(re.findall(r'(?:Guard|Unless)\("([^"]+)"', text))


def search(bounds: Bounds, disabled: set[str], seed: int) -> dict:
    """Run TLC within `bounds`, with the `disabled` guards off. Only a simulation uses `seed`.

    Returns:
        A JSON-serializable report. If TLC found a violation, `violated` names the invariant and
        `counterexample` is TLC's description of the violation. Otherwise both are None.
        For an exhaustive search, `states` counts distinct states, and `seed` is None.
        A simulation counts a state again each time that it reaches the state.

    Raises:
        RuntimeError: TLC failed, for example on a syntax error, or did not finish.
    """
    began_s = _children_cpu_s()
    output = bounds.run(disabled, seed)
    violated = re.search(r"Invariant (\w+) is violated", output)
    is_simulation = isinstance(bounds, RaftBounds) and bounds.behaviours > 0
    if is_simulation:
        state_counts = re.findall(r"(?:^Progress:|number of states generated:) (\d+)", output, re.M)
    else:
        state_counts = re.findall(
            r"^\d+ states generated, (\d+) distinct states found", output, re.M
        )

    is_finished = "Finished in" in output and (is_simulation or " 0 states left" in output)
    has_passed = is_finished and "Error" not in output
    if not state_counts or not (violated or has_passed):
        raise RuntimeError("TLC failed:\n" + output[-3000:])
    return {
        "bounds": str(bounds),
        "seed": seed if is_simulation else None,
        "states": int(state_counts[-1]),
        "cpu_s": round(_children_cpu_s() - began_s),
        "violated": violated[1] if violated else None,
        "counterexample": output[violated.start() :] if violated else None,
    }


def _children_cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime
