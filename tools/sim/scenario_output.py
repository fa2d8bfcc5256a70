"""The commands of scenarios that print the state of the nodes, and the names of frames."""

from abc import ABC, abstractmethod
from itertools import groupby

from raftnow.host_ui.model import frames
from raftnow.host_ui.model.trace_checker import spell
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
)
from raftnow.raft.names import ROLE_NAMES, TYPE_NAMES
from raftnow.raft.results import RESULT_TEXTS
from raftnow.tools.sim.actions import Proposal
from raftnow.tools.sim.histories import check_linearizability
from raftnow.tools.sim.scenario_parser import CommandError, form
from raftnow.tools.sim.world import World

_GLYPHS = {FOLLOWER: ".", PRE_CANDIDATE: "~", CANDIDATE: "?", LEADER: "*"}
_LONG_LOG = 24  # entries; longer logs are printed as 1x40
# The names of frames. Some types have several: an Append without entries is a Heartbeat.
_KINDS = ["AppendEntries", "Append", "Heartbeat", "Ack", "Refusal"]
_KINDS += ["RequestPreVote", "RequestVote", "PreVote", "Vote"]
_KINDS += [
    name for kind, name in TYPE_NAMES.items() if kind not in (APPEND, ACK, VOTE_REQUEST, VOTE)
]


class SentFrame:
    """A frame that was sent: its bytes `raw`, `src`, `dst`, `kind`, and all of it as `text`."""

    def __init__(self, raw, message):
        self.raw = raw
        self.type = message.type
        self.src = message.src
        self.dst = message.dst
        self.kind = frames.kind_of(message)
        self.text = frames.described(message)

    def fits(self, kind):
        return kind in ("*", self.kind) or kind == "AppendEntries" and self.type == APPEND

    def is_for(self, node_id):
        return self.dst in (node_id, EVERYONE)


def check_kind(word: str):
    """Raise CommandError if there are no frames of this name."""
    if word != "*" and word not in _KINDS:
        raise CommandError("there are no frames '%s'; there are %s" % (word, ", ".join(_KINDS)))


class ScenarioOutput(ABC):
    """The commands of a ScenarioRunner that print. Each returns lines."""

    _frames: list[SentFrame]
    _proposed: list[tuple[str, list[Proposal]]]

    @property
    @abstractmethod
    def world(self) -> World: ...

    @form("logs")
    def logs(self):
        """Print the terms of the entries in each node's log; committed ones are in brackets, and
        `s` is an entry that is only in a snapshot. `*` is the leader, `.` a follower, `?` a
        candidate, `~` one that asks first (pre-vote), `x` a node without power: it shows what is
        on its flash. Long logs are shown as `1x40`."""
        rows = [(b, *_terms(b)) for b in self.world.nodes.values()]
        told = _runs if max(len(terms) for _, terms, _ in rows) > _LONG_LOG else _each
        lines = []
        for node, terms, commit in rows:
            glyph = _GLYPHS[node.raft.role] if node.alive else "x"
            committed = "[%s]" % told(terms[:commit]) if commit else " "
            line = "%d %s %s%s" % (node.id, glyph, committed, told(terms[commit:]))
            lines.append(line.rstrip())
        return lines

    @form("state")
    def state(self):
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

    @form("progress")
    def progress(self):
        """Print up to which entry the leader knows each follower's log to match its own."""
        node_id = self.world.leader()
        if node_id is None:
            return ["nobody leads"]
        raft = self.world.nodes[node_id].raft
        lines = ["%d leads, its log ends at %d" % (node_id, raft.log.last_index)]
        for who, follower in raft.followers.items():
            behind = ", gets frames of its own" if follower.is_behind() else ""
            lines.append("%d matches %d%s" % (who & 0xFF, follower.match_index, behind))
        return lines

    @form("results")
    def results(self):
        """Print the result of each proposal."""
        lines = []
        for told, several in self._proposed:
            codes = [asked.code for asked in several]
            for code in sorted(set(codes), key=codes.index):
                count = "%d of them " % codes.count(code) if len(set(codes)) > 1 else ""
                lines.append("%s: %s%s" % (told, count, _result(code)))
        return lines or ["nobody asked"]

    @form("reads")
    def reads(self):
        """Print the result of each read."""
        lines = []
        for read in self.world.readings:
            text = _result(read.code)
            if read.code == COMMITTED:
                text = "%s, entry %d applied" % (_listed(read.values), read.index)
            lines.append("%d: %s" % (read.node, text))
        return lines or ["nobody read"]

    @form("members")
    def members(self):
        """Print the members that each node's log names: voters, then learners in brackets. `3.2`
        is the second node with number 3. `x`: the node has no power; `!`: it has not joined."""
        return _together(
            (
                b.id,
                "x" if not b.alive else "!" if b.running.lost else _spelled(b.raft.configuration),
            )
            for b in self.world.nodes.values()
        )

    @form("store")
    def store(self):
        """Print the store of each node that has power: the values from key 0 on; `7=1` is
        key 7."""
        stores = self.world.stores()
        return _together((node_id, _listed(values)) for node_id, values in stores.items())

    @form("frames", "frames WORDS")
    def frames(self, kinds=()):
        """Print the frames that were sent since the last `frames`; with words, only these kinds. An
        Append has entries, a Heartbeat has none. A Refusal is an Ack that says no."""
        for kind in kinds:
            check_kind(kind)
        counts = {}
        for frame in self._frames[self._shown :]:
            if not kinds or any(frame.fits(kind) for kind in kinds):
                counts[frame.text] = counts.get(frame.text, 0) + 1
        self.forget()
        lines = [text + ("  (%d times)" % n if n > 1 else "") for text, n in counts.items()]
        return lines or ["none"]

    @form("forget")
    def forget(self):
        """The next `frames` prints only what is sent from now on."""
        self._shown = len(self._frames)

    @form("check")
    def check(self):
        """Check that every property of docs/reliability.md held so far, and that all answers to
        clients fit together. Prints the leaders and the number of committed entries. Each scenario
        ends with it."""
        checks = self.world.checks
        check_linearizability(self.world)
        if checks.all_equal():
            checks.finish()
        led = ", ".join("%d by %d" % pair for pair in sorted(checks.leaders.items()))
        return ["safe; %d committed; terms led: %s" % (len(checks.committed), led or "none")]


def _listed(values):
    return " ".join(
        str(value) if key == at else "%s=%s" % (key, value)
        for at, (key, value) in enumerate(values.items())
    )


def _result(code):
    return "no answer yet" if code is None else RESULT_TEXTS[code]


def _together(told):
    """Lines such as `1 2 3: text`, from pairs (node, text): nodes with the same text share a
    line."""
    nodes = {}
    for node_id, text in told:
        nodes.setdefault(text, []).append(str(node_id))
    return ["%s: %s" % (" ".join(ids), text) for text, ids in nodes.items()]


def _spelled(configuration):
    voters = " ".join(map(spell, configuration.voters))
    learners = " ".join(map(spell, configuration.learners))
    return voters + (" [%s]" % learners if learners else "") or "nobody"


def _terms(node) -> tuple[list[int | str], int]:
    """(terms of the log's entries, number of committed entries). An entry that is only in a
    snapshot is 's'. Without power: what is on the node's flash."""
    if not node.alive:
        return ["s"] * node.durable.base + node.durable.terms, 0
    raft = node.raft
    terms = [raft.log.term_at(index) for index in range(1, raft.log.last_index + 1)]
    return ["s" if term is None else term for term in terms], raft.commit_index


def _each(terms):
    return " ".join(map(str, terms))


def _runs(terms):
    runs = [(term, len(list(run))) for term, run in groupby(terms)]
    return " ".join("%sx%d" % run if run[1] > 1 else str(run[0]) for run in runs)
