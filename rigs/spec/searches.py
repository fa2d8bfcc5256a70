"""The bounds of every search, and how to run one."""

import re
import resource
from dataclasses import dataclass, replace

from rigs.spec import tlc

_INVARIANTS = "ElectionSafety LogMatching LeaderCompleteness StateMachineSafety LinearizableReads"


@dataclass(frozen=True)
class RaftBounds:
    """The constants of spec/Bounded.tla.

    `voters` is the size of the initial configuration (0: all nodes). `opening` is a list of steps:
    "GrantVote 2 3" means that node 2 takes that action, and then node 3.
    """

    nodes: int = 3
    voters: int = 0
    terms: int = 2
    index: int = 1
    changes: int = 0
    slow_writes: bool = False
    omitted: str = ""
    opening: str = ""

    def steps(self) -> list[tuple[str, tlc.Raw]]:
        """Return the opening as (action, node)."""
        parts = [part.split() for part in self.opening.split(",") if part.strip()]
        return [(action, tlc.Raw("n" + node)) for action, *nodes in parts for node in nodes]

    def __str__(self) -> str:
        parts = ["%d nodes" % self.nodes + (" (%d voting)" % self.voters if self.voters else "")]
        parts += ["term ≤ %d" % self.terms, "proposals up to index %d" % self.index]
        parts += ["changes ≤ %d" % self.changes] * bool(self.changes)
        parts += ["torn writes"] * self.slow_writes
        parts += ["no " + "/".join(self.omitted.split())] * bool(self.omitted)
        parts += ["%d opening steps" % len(self.steps())] * bool(self.opening)
        return ", ".join(parts)

    def run(self, disabled: set[str], limit_s: int) -> str:
        """Return TLC's output for a search without the guards `disabled`."""
        nodes = [tlc.Raw("n%d" % n) for n in range(1, self.nodes + 1)]
        voters = set(nodes[: self.voters or self.nodes])
        constants = {
            "Node": set(nodes),
            "InitialVoters": voters,
            "SlowWrites": self.slow_writes,
            "Disabled": disabled,
            "MaxTerm": self.terms,
            "MaxIndex": self.index,
            "MaxChanges": self.changes,
            "Omitted": set(self.omitted.split()),
            "Opening": self.steps(),
        }
        alike = voters - {node for _, node in self.steps()}
        definitions = "CONSTANTS %s\n" % ", ".join(nodes)
        definitions += "Symmetry == Permutations(%s)" % tlc.literal(alike)
        config = "INIT BoundedInit NEXT BoundedNext VIEW View INVARIANTS " + _INVARIANTS
        config += " SYMMETRY Symmetry" * (len(alike) > 1)
        config += " CONSTANTS " + " ".join("%s = %s" % (n, n) for n in [*nodes, "Nobody"])
        return tlc.run("Bounded", constants, config, definitions, limit_s)


@dataclass(frozen=True)
class LeaseBounds:
    """The constants of spec/Leases.tla. Times are in ticks."""

    ttl: int = 4
    drift: int = 1
    margin: int = 1
    terms: int = 3

    def __str__(self) -> str:
        return "TTL %(ttl)d, drift %(drift)d, margin %(margin)d, term ≤ %(terms)d" % vars(self)

    def run(self, disabled: set[str], limit_s: int) -> str:
        """Return TLC's output for a search without the guards `disabled`."""
        constants = {"TTL": self.ttl, "Drift": self.drift, "Margin": self.margin}
        constants |= {"MaxTerm": self.terms, "Disabled": disabled}
        config = "INIT Init NEXT Next INVARIANT MutualExclusion"
        return tlc.run("Leases", constants, config, limit_s=limit_s)


def _elect(leader: int, voters: str) -> str:
    template = "Campaign {0}, UpdateTerm {1}, GrantVote {1}, BecomeLeader {0},"
    return template.format(leader, voters)


# Node 1 leads term 1, and has committed its first entry with node 2.
_COMMITTED = _elect(1, "2") + "AcceptEntries 2, LeaderCommit 1,"
# Nodes 1 and 3 have led terms 1 and 2. Each has only its own entry.
_DIVERGED = _elect(1, "2") + "UpdateTerm 3," + _elect(3, "2")
# Then node 1 leads term 3, and node 2 receives its entry of term 1.
_FIGURE_8 = _DIVERGED + "UpdateTerm 1," + _elect(1, "2") + "AcceptEntries 2,"
# With slow writes: node 1 leads term 1, and has not written its first entry yet.
_UNWRITTEN = "Campaign 1, Persist 1, UpdateTerm 2, GrantVote 2, Persist 2, BecomeLeader 1,"
_SLOW_ELECTION = "UpdateTerm 3, Campaign 3, Persist 3, UpdateTerm {0}, GrantVote {0}, Persist {0}"
_RARE = "StepDown Restart"
# A membership change is in progress when the elections begin.
_CHANGES = RaftBounds(
    index=3,
    changes=2,
    omitted=_RARE + " Propose AcceptCatchUp OverheardCommit LearnCommit",
    opening=_COMMITTED + "ChangeVoters 1",
)

# With all guards, each of these must end without a violation.
QUICK = {
    "elections": RaftBounds(omitted="Restart"),
    "torn writes": RaftBounds(terms=1, slow_writes=True, omitted="StepDown"),
    "key leases": LeaseBounds(ttl=6, terms=4),
}
THOROUGH = {
    "replication": RaftBounds(index=2, omitted="StepDown"),
    "Figure 8": RaftBounds(terms=4, omitted=_RARE, opening=_FIGURE_8),
    "changes in one term": RaftBounds(
        4, 3, terms=1, index=3, changes=2, omitted=_RARE + " Propose"
    ),
    "changes in two terms": _CHANGES,
    "changes in three terms": replace(_CHANGES, terms=3),
}

# Without one guard, TLC must find a violation within these bounds.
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
    "a candidate's log is fixed": RaftBounds(
        4, 3, terms=1, index=3, changes=2, omitted=_RARE + " Propose OverheardCommit LearnCommit"
    ),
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
    "subtract the drift": LeaseBounds(),
    "subtract the margin": LeaseBounds(),
    "an expiry is never forwarded": LeaseBounds(),
    "timers restart in each term": LeaseBounds(),
    "no read while an expiry is unsent": LeaseBounds(),
    "a renewal needs an entry of its term": LeaseBounds(),
    "a lease starts when the read begins": LeaseBounds(),
    "a read confirms the lock": LeaseBounds(),
}

# No violation is known without one of these guards. That is no reason to remove it from the code.
NOT_SHOWN = {
    "own vote is durable": RaftBounds(
        2, 1, index=2, changes=1, slow_writes=True, omitted="StepDown"
    ),
    "CatchUp of the current term": RaftBounds(terms=3, omitted=_RARE, opening=_DIVERGED),
    "overheard commit within the match": RaftBounds(terms=3, omitted="StepDown", opening=_FIGURE_8),
    "overheard configuration within the match": RaftBounds(
        terms=2, index=2, changes=1, omitted="StepDown Propose", opening=_COMMITTED
    ),
}


def guards() -> set[str]:
    """Return the names of all guards in the specification."""
    text = "".join(path.read_text() for path in tlc.FOLDER.glob("*.tla"))
    return set(re.findall(r'(?:Guard|Unless)\("([^"]+)"', text))


def search(bounds: RaftBounds | LeaseBounds, disabled: set[str], limit_s: int) -> dict:
    """Search `bounds` breadth-first, for at most `limit_s` seconds.

    Returns:
        A JSON-serializable report. `violated` is an invariant or None, and `counterexample` is
        then TLC's description of it. `complete` is True if every state was visited.

    Raises:
        RuntimeError: TLC failed, for example on a syntax error.
    """
    began_s = _children_cpu_s()
    output = bounds.run(disabled, limit_s)
    violated = re.search(r"Invariant (\w+) is violated", output)
    sizes = re.findall(r"(\d+) distinct states found, (\d+) states left on queue", output)
    if not sizes or "Error" in output and not violated:
        raise RuntimeError("TLC failed:\n" + output[-3000:])
    states, left = map(int, sizes[-1])
    return {
        "bounds": str(bounds),
        "states": states,
        "cpu_s": round(_children_cpu_s() - began_s),
        "complete": not violated and not left,
        "violated": violated and violated[1],
        "counterexample": violated and output[violated.start() :],
    }


def _children_cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime
