"""The scenario commands that print node state, and the frame names that scenarios use."""

from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Iterable, Sequence
from itertools import groupby

from raftnow.firmware.store.results import RESULT_TEXTS
from raftnow.host_ui.client.names import ROLE_NAMES, TYPE_NAMES
from raftnow.host_ui.client.store_text import natural_order
from raftnow.host_ui.model import frames
from raftnow.host_ui.model.node_state import NodeState
from raftnow.host_ui.model.trace_checker import format_identity
from raftnow.raft.message import (
    ACK,
    APPEND,
    CANDIDATE,
    COMMITTED,
    EVERYONE,
    FOLLOWER,
    LEADER,
    PRE_CANDIDATE,
    VOTE,
    VOTE_REQUEST,
    Message,
)
from raftnow.tools.sim.actions.forms import CommandError, form
from raftnow.tools.sim.node import SimulatedNode
from raftnow.tools.sim.observer import Proposal
from raftnow.tools.sim.scenario.recorder import report_of
from raftnow.tools.sim.workloads.histories import check_linearizability
from raftnow.tools.sim.world import World

_GLYPHS = {FOLLOWER: ".", PRE_CANDIDATE: "~", CANDIDATE: "?", LEADER: "*"}
_LONG_LOG = 24  # entries; longer logs are printed as 1x40
# Frame names. Some types have several: an Append without entries is a Heartbeat.
_KINDS = ["AppendEntries", "Append", "Heartbeat", "Ack", "Refusal"]
_KINDS += ["RequestPreVote", "RequestVote", "PreVote", "Vote"]
_KINDS += [
    name for kind, name in TYPE_NAMES.items() if kind not in (APPEND, ACK, VOTE_REQUEST, VOTE)
]


class SentFrame:
    """A transmitted frame: its `raw` bytes, `src`, `dst`, `kind`, and a description in `text`."""

    def __init__(self, raw: bytes, message: Message) -> None:
        self.raw = raw
        self.type = message.type
        self.src = message.src
        self.dst = message.dst
        self.kind = frames.kind_of(message)
        self.text = frames.described(message)

    def fits(self, kind: str) -> bool:
        return kind in ("*", self.kind) or (kind == "AppendEntries" and self.type == APPEND)

    def is_for(self, node_id: int) -> bool:
        return self.dst in (node_id, EVERYONE)


def check_kind(word: str) -> None:
    """Raise CommandError unless `word` is a frame name or `*`."""
    if word != "*" and word not in _KINDS:
        raise CommandError("there are no frames '{}'; there are {}".format(word, ", ".join(_KINDS)))


class ScenarioOutput(ABC):
    """The output commands of ScenarioRunner. Each returns the lines to print."""

    _frames: list[SentFrame]
    proposed: list[tuple[str, list[Proposal]]]

    @property
    @abstractmethod
    def world(self) -> World: ...

    @form("logs")
    def logs(self) -> list[str]:
        """Print the entry terms of each node's log. Committed entries are in brackets, and `s` is
        an entry compacted into a snapshot. `*` marks the leader, `.` a follower, `?` a candidate,
        `~` a pre-candidate, and `x` a powered-off node, whose flash is shown. Long logs are
        abbreviated as `1x40`.
        """
        rows = [(b, *_terms(b)) for b in self.world.nodes.values()]
        label = _runs if max(len(terms) for _, terms, _ in rows) > _LONG_LOG else _each
        lines = []
        for node, terms, commit in rows:
            glyph = _GLYPHS[node.raft.role] if node.alive else "x"
            committed = f"[{label(terms[:commit])}]" if commit else " "
            line = "%d %s %s%s" % (node.id, glyph, committed, label(terms[commit:]))
            lines.append(line.rstrip())
        return lines

    @form("state")
    def state(self) -> list[str]:
        """Print role, term, vote, leader, commit index, applied index and last index of each
        node."""
        lines = ["  role           term  vote  leader  commit  applied  last"]
        for node in self.world.nodes.values():
            if not node.alive:
                lines.append("%d off" % node.id)
                continue
            raft = node.raft
            facts = (raft.term, raft.vote & 0xFF or "-", raft.leader or "-", raft.commit_index)
            facts = (node.id, ROLE_NAMES[raft.role]) + facts
            facts += (raft.applied_index, raft.log.last_index)
            lines.append("%d %-14s %4d  %4s  %6s  %6d  %7d  %4d" % facts)
        return lines

    def picture(self) -> list[str]:
        """Return what a step of a lesson shows: the role, term, vote and log of each node."""
        lines = ["  role           term  vote  log, [committed]"]
        committed = [entry[0] for entry in self.world.checks.committed]
        for node in self.world.nodes.values():
            role = NodeState(node.id, 0, **report_of(self.world, node).facts).role_name
            state = node.raft if node.alive else node.durable
            terms, _ = _terms(node)
            count = sum(term in ("s", known) for term, known in zip(terms, committed, strict=False))
            log = (f"[{_each(terms[:count])}]" if count else " ") + _each(terms[count:])
            facts = node.id, role, state.term, state.vote & 0xFF or "-", log
            lines.append(("%d %-14s %4d  %4s  %s" % facts).rstrip())
        return lines

    @form("progress")
    def progress(self) -> list[str]:
        """Print the leader's match index for each follower."""
        node_id = self.world.leader()
        if node_id is None:
            return ["no leader"]
        raft = self.world.nodes[node_id].raft
        lines = ["%d leads, its log ends at %d" % (node_id, raft.log.last_index)]
        for who, follower in raft.followers.items():
            behind = ", catching up" if follower.is_behind() else ""
            lines.append("%d matches %d%s" % (who & 0xFF, follower.match_index, behind))
        return lines

    @form("results")
    def results(self) -> list[str]:
        """Print the result of each proposal."""
        lines = []
        for label, several in self.proposed:
            counts = Counter(proposal.code for proposal in several)
            for code, count in counts.items():
                share = "%d of them " % count if len(counts) > 1 else ""
                lines.append(f"{label}: {share}{_result(code)}")
        return lines or ["no proposals"]

    @form("reads")
    def reads(self) -> list[str]:
        """Print the result of each read."""
        lines = []
        for read in self.world.history.readings:
            text = _result(read.code)
            if read.code == COMMITTED:
                text = "%s, entry %d applied" % (_listed(read.values), read.index)
            lines.append("%d: %s" % (read.node, text))
        return lines or ["no reads"]

    @form("members")
    def members(self) -> list[str]:
        """Print each node's configuration: voters, then learners in brackets. `3.2` is the second
        incarnation of node 3. `x`: the node is powered off; `!`: it has not joined.
        """
        return _together((node.id, _members(node)) for node in self.world.nodes.values())

    @form("store")
    def store(self) -> list[str]:
        """Print the store of each running node: the values from key 0 up; `7=1` is key 7."""
        stores = self.world.stores()
        return _together((node_id, _listed(values)) for node_id, values in stores.items())

    @form("frames", "frames WORDS")
    def frames(self, kinds: Sequence[str] = ()) -> list[str]:
        """Print the frames sent since the last `frames`, optionally only those of the given kinds.
        An Append has entries, a Heartbeat has none. A Refusal is a negative Ack.
        """
        for kind in kinds:
            check_kind(kind)
        sent = self._frames[self._shown :]
        counts = Counter(frame.text for frame in sent if not kinds or any(map(frame.fits, kinds)))
        self.forget()
        lines = [text + ("  (%d times)" % n if n > 1 else "") for text, n in counts.items()]
        return lines or ["none"]

    @form("forget")
    def forget(self) -> None:
        """Omit the frames sent so far from the next `frames`."""
        self._shown = len(self._frames)

    @form("check")
    def check(self) -> list[str]:
        """Check that every property in docs/design/reliability.md has held so far, and that the
        client history is linearizable. Prints the leaders and the number of committed entries.
        Every scenario ends with this command.
        """
        checks = self.world.checks
        check_linearizability(self.world)
        if checks.all_equal():
            checks.finish()
        led = ", ".join("%d by %d" % pair for pair in sorted(checks.leaders.items()))
        return ["safe; %d committed; terms led: %s" % (len(checks.committed), led or "none")]


def _listed(values: dict[str, object]) -> str:
    items = sorted(values.items(), key=lambda item: natural_order(item[0]))
    return (
        " ".join(
            str(value) if key == str(at) else f"{key}={value}"
            for at, (key, value) in enumerate(items)
        )
        or "empty"
    )


def _result(code: int | None) -> str:
    return "no answer yet" if code is None else RESULT_TEXTS[code]


def _together(label: Iterable[tuple[int, str]]) -> list[str]:
    """Format (node, text) pairs as lines like `1 2 3: text`, grouping nodes with equal text."""
    nodes = {}
    for node_id, text in label:
        nodes.setdefault(text, []).append(str(node_id))
    return ["{}: {}".format(" ".join(ids), text) for text, ids in nodes.items()]


def _members(node: SimulatedNode) -> str:
    if not node.alive:
        return "x"
    if node.running.persistence.lost:
        return "!"
    voters = " ".join(map(format_identity, node.raft.configuration.voters))
    learners = " ".join(map(format_identity, node.raft.configuration.learners))
    return voters + (f" [{learners}]" if learners else "") or "nobody"


def _terms(node: SimulatedNode) -> tuple[list[int | str], int]:
    """Return (entry terms, commit index) of the node's log, or of its flash if it is off.

    A compacted entry is "s".
    """
    if not node.alive:
        return [*["s"] * node.durable.base, *node.durable.terms], 0
    raft = node.raft
    terms = [raft.log.term_at(index) for index in range(1, raft.log.last_index + 1)]
    return ["s" if term is None else term for term in terms], raft.commit_index


def _each(terms: Sequence[int | str]) -> str:
    return " ".join(map(str, terms))


def _runs(terms: Sequence[int | str]) -> str:
    runs = [(term, len(list(run))) for term, run in groupby(terms)]
    return " ".join("%sx%d" % run if run[1] > 1 else str(run[0]) for run in runs)
