"""A linearizability checker for histories of client operations on the store.

A history is linearizable (Herlihy & Wing, 1990) if some total order of its operations explains
every response, with each operation taking effect between its call and its return. Linearizability
is compositional, so each key is checked separately. The search of Wing and Gong (1993) tries each
operation that could come next, and memoises visited states as proposed by Lowe (2017). After
`states_max` states it gives up, and reports the key as "undecided".

An indeterminate operation may take effect at any time after its call, or never. A rejected one had
no effect. MISMATCH, OVERFLOW and NOT_AN_INTEGER come from the state machine, so they also constrain
the value.

A stale read may return any earlier state, but the stale reads from one node must be monotonic until
it restarts.

The text form of a history:

    # call and return time (us), client, operation, key, arguments, result
    1000 2500 viewer set 3 34 committed
    1200 - cli cas 3 34 35 indeterminate
    4000 4700 cli cas 3 34 36 mismatch
    5000 5800 cli set 3 7 no 17
    7000 7900 viewer read all lease = 0=0 1=0 2=0 3=33 4=0
    8000 8100 viewer read all stale 2/7 = 0=0 1=0 2=0 3=34 4=0

`no 17` means rejected with that code (raft/message.py). `stale 2/7` is a stale read from node 2
after its seventh boot. A value is an integer, a JSON string, or `nothing`.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from math import inf
from operator import attrgetter

from raftnow.firmware.store.kvstore import KeyValueStore
from raftnow.host_ui.client.store_text import Key, Value, value_text
from raftnow.raft.message import (
    COMMITTED,
    INDETERMINATE,
    LEASE,
    LINEARIZABLE,
    MISMATCH,
    NOT_AN_INTEGER,
    OVERFLOW,
    STALE,
)

STATES_MAX = 500_000
SHOWN_MAX = 12  # operations in the explanation of a violation
_CODE_WORDS = {
    COMMITTED: "committed",
    INDETERMINATE: "indeterminate",
    MISMATCH: "mismatch",
    OVERFLOW: "overflow",
    NOT_AN_INTEGER: "not-an-integer",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Operation:
    """One client operation and its response.

    Attributes:
        client: The client's name, one word.
        kind: set, add, cas, delete or read.
        key: The key, or None for a read of the entire store.
        arguments: (value,) for set, (delta,) for add, (expected, new) for cas.
        called_us: The time of the call.
        returned_us: The time of the return; None if `code` is INDETERMINATE.
        code: The result code (raft/message.py). From REJECTED upwards, the operation had no effect.
        value: The result of a read: an int, a str, or None for a missing key; {key: value} for the
            entire store.
        level: The consistency level of a read.
        node: For a stale read, the node that responded.
        boot: For a stale read, that node's boot count.
    """

    client: str
    kind: str
    key: Key | None = None
    arguments: tuple = ()
    called_us: int
    returned_us: int | None
    code: int = COMMITTED
    value: Value | dict[Key, Value] = None
    level: int = LINEARIZABLE
    node: int = 0
    boot: int = 0

    @property
    def store(self) -> dict[Key, Value]:
        """The result of a read of the entire store."""
        assert isinstance(self.value, dict)
        return self.value

    def __str__(self):
        returned_us = "-" if self.returned_us is None else self.returned_us
        key = "all" if self.key is None else value_text(self.key)
        words = [self.called_us, returned_us, self.client, self.kind, key]
        words += map(value_text, self.arguments)
        if self.kind != "read":
            words.append(_CODE_WORDS.get(self.code) or "no %d" % self.code)
        elif self.level == STALE:
            words.append("stale %d/%d" % (self.node, self.boot))
        elif self.level == LEASE:
            words.append("lease")
        if self.kind == "read" and self.key is None:
            words += [
                "=",
                *("%s=%s" % (value_text(c), value_text(v)) for c, v in self.store.items()),
            ]
        elif self.kind == "read":
            assert not isinstance(self.value, dict)
            words += ["=", value_text(self.value)]
        return " ".join(map(str, words))


@dataclass(slots=True)
class OperationHistory:
    """Operations, in any order, on a store that started in its initial state."""

    operations: list[Operation] = field(default_factory=list)

    def __str__(self):
        return "".join("%s\n" % operation for operation in self.operations)


@dataclass(slots=True)
class NonLinearizable:
    """A counterexample: `key` has no linearization once the last of `operations` returns."""

    key: Key
    operations: list[Operation]

    def lines(self) -> Iterator[str]:
        """Yield the explanation, line by line."""
        yield "key %s: no order explains all answers, up to the last of these:" % value_text(
            self.key
        )
        for operation in self.operations:
            yield "  %s" % operation


@dataclass(slots=True)
class Verdict:
    """The result of a check: at most one violation per key, and the undecided keys."""

    violations: list[NonLinearizable] = field(default_factory=list)
    undecided: list[Key] = field(default_factory=list)
    states: int = 0

    @property
    def ok(self) -> bool:
        return not self.violations and not self.undecided

    def lines(self) -> Iterator[str]:
        """Yield a report of violations and undecided keys, line by line."""
        for violation in self.violations:
            yield from violation.lines()
        for key in self.undecided:
            yield "key %s is undecided: there are too many possible orders" % value_text(key)


def check(history: OperationHistory, states_max: int = STATES_MAX) -> Verdict:
    """Check `history` for linearizability, visiting at most `states_max` states per key."""
    verdict = Verdict()
    first = KeyValueStore().values
    for key, operations in by_key(history).items():
        # A rejected operation had no effect.
        steps = [_Step.of(one) for one in operations if one.code in _CODE_WORDS]
        found = _Search(steps, first.get(key), states_max)
        verdict.states += found.states
        if found.ok is None:
            verdict.undecided.append(key)
        elif not found.ok:
            last = found.ends[found.stuck]
            before = [s.operation for s in steps if s.called <= last.returned and s is not last]
            before.sort(key=attrgetter("called_us"))
            shown = [*before[1 - SHOWN_MAX :], last.operation]
            verdict.violations.append(NonLinearizable(key, shown))
    return verdict


def by_key(history: OperationHistory) -> dict[Key, list[Operation]]:
    """Group the operations by key. A read of the entire store counts as a read of every key."""
    reads = [one for one in history.operations if one.key is None]
    found = {key: [] for read in reads for key in read.store}
    for one in history.operations:
        if one.key is not None:
            found.setdefault(one.key, []).append(one)
    for key, operations in found.items():
        for read in reads:
            operations.append(replace(read, key=key, value=read.store.get(key)))
    return found


def value_after(kind: str, arguments: tuple, present: object) -> tuple[object, int]:
    """Return (new value, result code) of a write to a key whose value is `present`.

    This is the sequential specification: the rules of firmware/store/kvstore.py, without its size
    limit.
    """
    if kind == "set":
        return arguments[0], COMMITTED
    if kind == "delete":
        return None, COMMITTED
    if kind == "cas":
        return (arguments[1], COMMITTED) if present == arguments[0] else (present, MISMATCH)
    if not isinstance(present, int | None):
        return present, NOT_AN_INTEGER
    total = (present or 0) + arguments[0]
    return (total, COMMITTED) if -(1 << 31) <= total < 1 << 31 else (present, OVERFLOW)


_IMPOSSIBLE = object()


@dataclass(slots=True, eq=False)
class _Step:
    """An operation prepared for the search. `returned` is inf if it is indeterminate."""

    operation: Operation
    called: float
    returned: float
    changes: bool

    @classmethod
    def of(cls, operation: Operation) -> "_Step":
        returned = inf if operation.returned_us is None else operation.returned_us
        changes = operation.kind != "read" and operation.code in (COMMITTED, INDETERMINATE)
        return cls(operation, operation.called_us, returned, changes)

    @property
    def stale(self) -> bool:
        return self.operation.level == STALE

    @property
    def asked(self) -> tuple:
        """A signature that is equal for operations that differ only in their times."""
        o = self.operation
        return o.kind, o.arguments, o.code, o.value

    def after(self, value: object) -> object:
        """Apply this operation to `value`; return _IMPOSSIBLE if the response would differ."""
        asked = self.operation
        if asked.kind == "read":
            return value if value == asked.value else _IMPOSSIBLE
        after, code = value_after(asked.kind, asked.arguments, value)
        expected = COMMITTED if asked.code == INDETERMINATE else asked.code
        return after if code == expected else _IMPOSSIBLE

    def fits(self, value: object) -> bool:
        return self.after(value) is not _IMPOSSIBLE


class _Search:
    """A depth-first search for a linearization of `steps` on a key that starts with `value`.

    A state is (at, value, early, seen, used). The first `at` steps, in order of return, are
    linearized, and so are those in `early`, which return later. `seen` counts the linearized reads
    in each chain of stale reads. `used` holds the indeterminate writes that have taken effect.

    Attributes:
        ok: True if a linearization exists, False if not, None if the state limit was reached.
        states: The number of states visited.
        stuck: The index in `ends` of the return that no linearization gets past.
    """

    def __init__(self, steps: list[_Step], value: object, states_max: int):
        self.ends = sorted((s for s in steps if s.returned < inf), key=attrgetter("returned"))
        self.states = 0
        self.stuck = 0
        self._lines = _lines(s for s in self.ends if s.stale)
        self._position = {
            s: (n, at) for n, line in enumerate(self._lines) for at, s in enumerate(line)
        }
        self._open = self._under_way(steps)
        self.ok = self._run(value, states_max)

    def _under_way(self, steps: list[_Step]) -> list[list[_Step]]:
        """For each return, list the steps that were called before it and do not return earlier."""
        calls = sorted((s for s in steps if not s.stale), key=attrgetter("called"))
        found, now, called = [], [], 0
        for end in self.ends:
            while called < len(calls) and calls[called].called <= end.returned:
                now.append(calls[called])
                called += 1
            found.append(sorted(now, key=attrgetter("returned")))
            if not end.stale:
                now.remove(end)
        return found

    def _run(self, value: object, states_max: int) -> bool | None:
        stack = [(0, value, frozenset(), (0,) * len(self._lines), frozenset())]
        tried = defaultdict(list)
        while stack:
            at, value, early, seen, used = stack.pop()
            at, early, seen = self._pass(at, value, early, seen)
            if at == len(self.ends):
                return True
            self.stuck = max(self.stuck, at)
            # Prune: a visited state that used a subset of these indeterminate writes dominates this
            # one.
            before = tried[at, value, early, seen]
            if any(one <= used for one in before):
                continue
            before.append(used)
            self.states += 1
            if self.states > states_max:
                return None
            stack += self._next(at, value, early, seen, used)
        return False

    def _pass(self, at: int, value: object, early: frozenset, seen: Sequence[int]) -> tuple:
        """Greedily linearize all read-only steps that match `value`: deferring them never helps."""
        seen = list(seen)
        for number, line in enumerate(self._lines):
            while seen[number] < len(line) and line[seen[number]].fits(value):
                seen[number] += 1
        while at < len(self.ends):
            end = self.ends[at]
            early = early.union(s for s in self._open[at] if not s.changes and s.fits(value))
            if end.stale:
                number, position = self._position[end]
                if seen[number] <= position:
                    break
            elif end not in early:
                break
            early -= {end}
            at += 1
        return at, early, tuple(seen)

    def _next(self, at: int, value: object, early: frozenset, seen: tuple, used: frozenset) -> list:
        """Return the states after one more write, the most likely one last."""
        choices = {}
        for step in self._open[at]:
            if step.changes and step not in early and step not in used:
                # Among identical writes, try only the one that returns first.
                choices.setdefault(step.asked, step)
        found = []
        for step in reversed(choices.values()):
            if step.fits(value):
                is_indeterminate = step.returned == inf
                early_now = early if is_indeterminate else early | {step}
                used_now = used | {step} if is_indeterminate else used
                found.append((at, step.after(value), early_now, seen, used_now))
        return found


def _lines(stale: Iterable[_Step]) -> list[list[_Step]]:
    """Split stale reads into chains of non-overlapping reads from the same node and boot."""
    lines = defaultdict(list)
    for step in stale:
        of_node = lines[step.operation.node, step.operation.boot]
        for line in of_node:
            if line[-1].returned < step.called:
                line.append(step)
                break
        else:
            of_node.append([step])
    return [line for of_node in lines.values() for line in of_node]
