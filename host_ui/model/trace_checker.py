"""The trace checker: verifies Raft's invariants from frames alone, with no Qt, clock or socket.

`TraceChecker.take` consumes frames (live, recorded or simulated) and returns alarms. Each authentic
frame makes claims that stay true forever, such as whom its sender voted for in a term, or which
entry is at an index of its log. An alarm is a pair of frames that contradict each other, so
reordered and replayed frames do no harm. Only a node's terms are compared in the order in which it
sent them, by (epoch, seq).

The simulator checks the same invariants (tools/sim/checks) with access to the state of all
nodes. This checker sees only the frames that were received, and its memory is bounded.
"""

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import TypeVar

from raftnow.firmware.frame_types import ANNOUNCE, DISCOVER, POLL, STATUS
from raftnow.firmware.node.admin import STORE
from raftnow.host_ui.client.client import ReceivedFrame
from raftnow.host_ui.client.store_text import entry_text
from raftnow.host_ui.model.alarms import (
    APPEND_ONLY,
    COMMIT_RULE,
    COMPLETENESS,
    DURABILITY,
    ELECTION,
    MATCHING,
    MONOTONICITY,
    READS,
    STATE_MACHINE_SAFETY,
    VOTES,
    Alarm,
    Claim,
    Source,
)
from raftnow.raft.message import (
    ACK,
    APPEND,
    CATCH_UP,
    COMMITTED,
    FIRST_CLIENT_ID,
    GRANTED,
    LEADER,
    NOBODY,
    PRE_VOTE,
    RESULT,
    SNAPSHOT,
    STALE,
    VOTE,
    VOTE_REQUEST,
    Message,
    identity,
)

KEPT = 512  # claims retained per table
ALARMS_MAX = 100
_K = TypeVar("_K")
_V = TypeVar("_V")


@dataclass(slots=True)
class TraceChecker:
    """The nodes' claims so far, each with the Source of its frame."""

    leaders: dict[int, tuple[int, Source]] = field(default_factory=dict)  # by term
    votes: dict[tuple[int, int], tuple[int, Source]] = field(default_factory=dict)  # (term, voter)
    # {(index, term): (term of the preceding entry, kind, data)}
    entries: dict[tuple[int, int], tuple[tuple[int, int, bytes], Source]] = field(
        default_factory=dict
    )
    # {(leader's term, index): term of the entry in its log}
    held: dict[tuple[int, int], tuple[int, Source]] = field(default_factory=dict)
    # {leader's term: the highest commit index that it has reported}
    commits: dict[int, tuple[int, Source]] = field(default_factory=dict)
    # {index: (term of the entry, lowest term in which it is known to be committed)}
    committed: dict[int, tuple[int, int, Source]] = field(default_factory=dict)
    states: dict[int, tuple[int, Source]] = field(default_factory=dict)  # applied index: digest
    # {(client, request): the highest index confirmed to any client when the read started}
    reads: dict[tuple[int, int], tuple[int, Source]] = field(default_factory=dict)
    confirmed: tuple[int, Source] | None = None  # the highest index confirmed to a client
    terms: dict[int, tuple[int, Source]] = field(default_factory=dict)  # node: its last term
    now_ms: int = 0
    frames: int = 0
    missed: int = 0  # frames that nodes sent and this host did not receive
    alarms: deque[Alarm] = field(default_factory=lambda: deque(maxlen=ALARMS_MAX))
    broken: dict[str, str] = field(default_factory=dict)  # invariant: the text of its last alarm
    alarm_count: int = 0  # total, including evicted alarms

    def take(self, received: ReceivedFrame) -> Sequence[Alarm]:
        """Check one frame and return the new alarms. Each contradiction is reported once."""
        message = received.message
        if message is None or message.src == NOBODY or message.type in (DISCOVER, ANNOUNCE):
            return ()
        origin = message.sender, message.epoch, message.seq
        source = Source(received.at_ms, *origin, message.type, message.count)
        self.now_ms = received.at_ms
        before = self.alarm_count
        if message.src >= FIRST_CLIENT_ID:
            if message.type == POLL and message.level != STALE and message.part == STORE:
                # A retransmitted read keeps its number, and its first transmission counts.
                self.reads.setdefault((message.src, message.request), self.confirmed or (0, source))
                _bound(self.reads)
            return ()
        if message.incarnation == 0:
            # Ignore a node that has no identity yet (docs/design/protocol.md, joining).
            return ()
        self.frames += 1
        self._is_in(message.term, source)
        if message.type in self._CLAIMS:
            self._CLAIMS[message.type](self, message, source)
        new = self.alarm_count - before
        return list(self.alarms)[-new:] if new else ()

    def _is_in(self, term: int, source: Source) -> None:
        """Check that a node's term never decreases, and count missed frames."""
        known, last = self.terms.setdefault(source.who, (term, source))
        if not last.before(source):
            return
        self.missed += (source.count - 1 - (last.count if source.epoch == last.epoch else 0)) % 256
        if term < known:
            one = Claim("is in term %d" % known, last)
            self._clash(MONOTONICITY, one, Claim("is in term %d" % term, source))
        self.terms[source.who] = term, source

    # What each type of frame claims.

    def _append(self, message: Message, source: Source) -> None:
        term = message.term
        self._leads(term, source)
        before = message.prev_term
        index = message.prev_index
        if index:
            self._has(term, index, before, source)
        for entry in message.entries:
            index += 1
            self._entry(index, entry, before, source)
            before = entry[0]
            self._has(term, index, before, source)
        self._commits(term, message.commit_index, source)

    def _catch_up(self, message: Message, source: Source) -> None:
        before = message.prev_term
        for index, entry in enumerate(message.entries, message.prev_index + 1):
            self._entry(index, entry, before, source)
            before = entry[0]

    def _snapshot(self, message: Message, source: Source) -> None:
        """Only a leader sends a snapshot, and its last entry is committed (§7)."""
        self._leads(message.term, source)
        self._has(message.term, message.last_index, message.last_term, source)
        self._is_committed(message.last_index, message.last_term, message.term, source)

    def _vote_request(self, message: Message, source: Source) -> None:
        if not message.flags & PRE_VOTE:
            self._votes(message.term, source, source.who)  # §5.2: for itself

    def _vote(self, message: Message, source: Source) -> None:
        if message.flags & (GRANTED | PRE_VOTE) == GRANTED:
            candidate = identity(message.dst, message.dst_incarnation)
            self._votes(message.term, source, candidate)

    def _status(self, message: Message, source: Source) -> None:
        """Check a node's reported state against its other frames."""
        if message.role == LEADER:
            self._leads(message.term, source)
        self._applied(message, source)
        known = self.votes.get((message.term, source.who))
        if message.vote != NOBODY:
            self._votes(message.term, source, message.vote)
        elif known is not None and known[1].before(source):
            one = Claim(_vote_text(known[0], message.term), known[1])
            self._clash(VOTES, one, Claim("has not voted in term %d" % message.term, source))
        asked = self.reads.get((message.dst, message.request))
        if asked is not None and message.offset == 0:
            if message.applied_index < asked[0]:
                one = Claim("confirms entry %d to a client" % asked[0], asked[1])
                text = "answers a later read with the older entry %d" % message.applied_index
                self._clash(READS, one, Claim(text, source))
            self._confirm(message.applied_index, source)

    def _result(self, message: Message, source: Source) -> None:
        if message.code != COMMITTED or not message.entry_term or message.dst < FIRST_CLIENT_ID:
            return
        index = message.index
        term = message.entry_term
        known = self.committed.get(index)
        if known is not None and known[0] != term:
            one = Claim(_commit_text(index, known[0]), known[2])
            text = "confirms entry %d, of term %d, to a client" % (index, term)
            self._clash(DURABILITY, one, Claim(text, source))
        else:
            self._is_committed(index, term, message.term, source)
        self._confirm(message.index, source)

    # Comparing claims.

    def _claim(
        self,
        name: str,
        claims: dict[_K, tuple[_V, Source]],
        key: _K,
        value: _V,
        source: Source,
        text: Callable[[_V], str],
    ) -> bool:
        """Record in `claims` that `key` permanently has `value`. Return True if the key is new.

        A conflicting value violates the invariant `name`; `text(value)` describes it in the alarm.
        """
        known = claims.get(key)
        if known is None:
            claims[key] = (value, source)
            _bound(claims)
        elif known[0] != value:
            self._clash(name, Claim(text(known[0]), known[1]), Claim(text(value), source))
        return known is None

    def _leads(self, term: int, source: Source) -> None:
        text = "leads term %d" % term
        self._claim(ELECTION, self.leaders, term, source.who, source, lambda _: text)
        self._votes(term, source, source.who)  # a leader has voted for itself

    def _votes(self, term: int, source: Source, candidate: int) -> None:
        key = term, source.who
        known = self.votes.get(key)
        if known is not None and min(known[0], candidate) <= 0xFF:
            # A STATUS names only the id of the candidate, not its incarnation.
            if known[0] & 0xFF == candidate & 0xFF:
                return
        self._claim(VOTES, self.votes, key, candidate, source, lambda who: _vote_text(who, term))

    def _entry(
        self, index: int, entry: tuple[int, int, bytes], before: int, source: Source
    ) -> None:
        term, kind, data = entry

        def text(value: tuple[int, int, bytes]) -> str:
            return "has entry %d of term %d, %s" % (index, term, self._entry_text(*value))

        self._claim(MATCHING, self.entries, (index, term), (before, kind, data), source, text)

    def _entry_text(self, before: int, kind: int, data: bytes) -> str:
        what = entry_text(kind, data)
        if data:
            what += " (%s)" % (data.hex() if len(data) <= 24 else data[:24].hex() + "…")
        return "after one of term %d: %s" % (before, what)

    def _has(self, term: int, index: int, entry_term: int, source: Source) -> None:
        """Record that the leader of `term` has an entry of `entry_term` at `index`."""

        def text(entry_term: int) -> str:
            return _held_text(term, index, entry_term)

        if self._claim(APPEND_ONLY, self.held, (term, index), entry_term, source, text):
            recorded = self.committed.get(index)
            if recorded is not None and recorded[1] < term and recorded[0] != entry_term:
                self._lacks(index, recorded, term, entry_term, source)
            reported = self.commits.get(term)
            if reported is not None and index <= reported[0]:
                self._is_committed(index, entry_term, term, reported[1])

    def _lacks(
        self,
        index: int,
        recorded: tuple[int, int, Source],
        term: int,
        entry_term: int,
        source: Source,
    ) -> None:
        one = Claim(_commit_text(index, recorded[0]), recorded[2])
        self._clash(COMPLETENESS, one, Claim(_held_text(term, index, entry_term), source))

    def _commits(self, term: int, index: int, source: Source) -> None:
        """Record that the leader of `term` has committed up to `index`."""
        reported = self.commits.get(term)
        if reported is not None and index <= reported[0]:
            return
        self.commits[term] = (index, source)
        _bound(self.commits)
        if reported is not None:
            recorded = self.held.get((term, index))
            if recorded is not None and recorded[0] != term:
                one = Claim(_held_text(term, index, recorded[0]), recorded[1])
                text = "commits up to entry %d in term %d, by counting copies" % (index, term)
                self._clash(COMMIT_RULE, one, Claim(text, source))
        first = max(1 if reported is None else reported[0] + 1, index - KEPT)
        for at in range(first, index + 1):
            recorded = self.held.get((term, at))
            if recorded is not None:
                self._is_committed(at, recorded[0], term, source)

    def _is_committed(self, index: int, entry_term: int, term: int, source: Source) -> None:
        """Record that the entry of `entry_term` at `index` was committed no later than `term`."""
        known = self.committed.get(index)
        if known is None:
            self.committed[index] = (entry_term, term, source)
            _bound(self.committed)
        elif known[0] != entry_term:
            one = Claim(_commit_text(index, known[0]), known[2])
            self._clash(STATE_MACHINE_SAFETY, one, Claim(_commit_text(index, entry_term), source))
            return
        elif term < known[1]:
            self.committed[index] = (entry_term, term, source)
        else:
            return
        for later, (_, leader_source) in self.leaders.items():
            if later > term:
                recorded = self.held.get((later, index))
                if recorded is not None and recorded[0] != entry_term:
                    self._lacks(index, self.committed[index], later, recorded[0], leader_source)

    def _applied(self, message: Message, source: Source) -> None:
        index = message.applied_index
        digest = message.digest

        def text(digest: int) -> str:
            return "has store %08x after entry %d" % (digest, index)

        self._claim(STATE_MACHINE_SAFETY, self.states, index, digest, source, text)

    def _confirm(self, index: int, source: Source) -> None:
        if self.confirmed is None or index > self.confirmed[0]:
            self.confirmed = (index, source)

    # Alarms.

    def _clash(self, name: str, one: Claim, other: Claim) -> None:
        if other.source.at_ms < one.source.at_ms:
            one, other = other, one
        text = "node %d %s, and node %d %s" % (one.node, one.text, other.node, other.text)
        if any(alarm.text == text for alarm in self.alarms):
            return
        self.broken[name] = text
        self.alarm_count += 1
        self.alarms.append(Alarm(self.now_ms, name, text, one, other))

    # {frame type: the method that checks what such a frame claims}
    _CLAIMS = {
        APPEND: _append,
        ACK: _applied,
        VOTE_REQUEST: _vote_request,
        VOTE: _vote,
        STATUS: _status,
        SNAPSHOT: _snapshot,
        CATCH_UP: _catch_up,
        RESULT: _result,
    }


def _vote_text(candidate: int, term: int) -> str:
    return "votes for %s in term %d" % (format_identity(candidate), term)


def _held_text(term: int, index: int, entry_term: int) -> str:
    return "leads term %d with an entry of term %d at index %d" % (term, entry_term, index)


def _commit_text(index: int, entry_term: int) -> str:
    return "shows that entry %d, of term %d, is committed" % (index, entry_term)


def _bound(claims: dict) -> None:
    if len(claims) > KEPT:
        del claims[next(iter(claims))]


def format_identity(who: int) -> str:
    """Format an identity: 3, or 3.2 for incarnation 2 of node 3."""
    return "%d" % (who & 0xFF) if who >> 8 in (0, 1) else "%d.%d" % (who & 0xFF, who >> 8)
