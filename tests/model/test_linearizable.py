"""The linearizability checker: it agrees with a brute-force oracle, and explains violations."""

import json
import random
from dataclasses import replace

import pytest
from hypothesis import event, given, settings
from hypothesis import strategies as st

from raftnow.firmware.store.kvstore import KeyValueStore
from raftnow.host_ui.client.store_text import CHANGES
from raftnow.host_ui.model.linearizable import Operation, OperationHistory, check
from raftnow.raft.message import BUSY, COMMITTED, INDETERMINATE, NOT_AN_INTEGER, STALE

CODES = {"committed": COMMITTED, "indeterminate": INDETERMINATE, "not-an-integer": NOT_AN_INTEGER}


def typed(text):
    return None if text == "nothing" else json.loads(text)


def parse(lines):
    """Parse a history in the text form of host_ui/model/linearizable.py."""
    history = OperationHistory()
    for line in filter(None, map(str.strip, lines.split("\n"))):
        asked, has_answer, seen = line.partition(" =")
        called, returned, client, kind, key, *words = asked.split()
        operation = {"client": client, "kind": kind, "called_us": int(called)}
        operation["returned_us"] = None if returned == "-" else int(returned)
        if "stale" in words:
            node, boot = words.pop().split("/")
            words.pop()
            operation |= {"level": STALE, "node": int(node), "boot": int(boot)}
        if words and words[-1].isdigit() and "no" in words:
            operation["code"] = int(words.pop())
            words.pop()
        elif words and words[-1] in CODES:
            operation["code"] = CODES[words.pop()]
        if key != "all":
            operation["key"] = typed(key)
        if has_answer:
            pairs = [map(typed, pair.split("=")) for pair in seen.split()]
            operation["value"] = dict(pairs) if key == "all" else typed(seen.strip())
        history.operations.append(Operation(arguments=tuple(map(typed, words)), **operation))
    return history


GOOD = {
    "an empty history": "",
    "a read concurrent with a write sees the old value or the new one": """
        10 50 a set 0 1 committed
        20 30 b read 0 = 0
        40 45 b read 0 = 1""",
    "two concurrent writes, the first one linearized last": """
        10 50 a set 0 1 committed
        20 60 b set 0 2 committed
        70 80 a read 0 = 1""",
    "an indeterminate write that shows up late": """
        10 - a set 0 1 indeterminate
        20 30 b set 0 2 committed
        40 50 b read 0 = 2
        60 70 b read 0 = 1""",
    "a rejected write that never shows up": """
        10 20 a set 0 1 no 17
        30 40 b read 0 = 0""",
    "a node that rebooted may show older values": """
        10 20 a set 0 1 committed
        30 40 b read 0 stale 1/1 = 1
        50 60 b read 0 stale 1/2 = 0""",
    "reads of the entire store": """
        10 50 a set 0 1 committed
        10 50 a set 1 1 committed
        20 30 b read all = 0=1 1=0
        60 70 b read all = 0=1 1=1""",
}

# {name: (history, clients that the explanation names)}
BAD = {
    "an old value after a newer read": (
        """
        10 90 a set 0 1 committed
        20 30 b read 0 = 1
        40 50 c read 0 = 0""",
        "bc",
    ),
    "a lost write": (
        """
        10 20 b read 0 = 0
        30 40 a set 0 1 committed
        50 60 c read 0 = 0""",
        "ac",
    ),
    "two cas that both won": (
        """
        10 50 a cas 0 0 1 committed
        20 60 b cas 0 0 2 committed""",
        "ab",
    ),
    "a rejected write that takes effect": (
        """
        10 20 a set 0 1 no 17
        30 40 b read 0 = 1""",
        "b",
    ),
    "an indeterminate write that appears and disappears": (
        """
        10 - a set 0 1 indeterminate
        20 30 b read 0 = 1
        40 50 c read 0 = 0""",
        "bc",
    ),
    "a read of the entire store that misses a write": (
        """
        10 20 a set 1 1 committed
        30 40 b read all = 0=0 1=0""",
        "ab",
    ),
    "a stale read of a future write": (
        """
        10 20 b read 0 stale 1/1 = 1
        30 40 a set 0 1 committed""",
        "b",
    ),
    "non-monotonic stale reads": (
        """
        10 20 a set 0 1 committed
        30 40 b read 0 stale 1/1 = 1
        50 60 c read 0 stale 1/1 = 0""",
        "bc",
    ),
    "two nodes that applied in two orders": (
        """
        10 - a set 0 1 indeterminate
        10 - a set 0 2 indeterminate
        20 30 b read 0 stale 1/1 = 1
        40 50 c read 0 stale 1/1 = 2
        20 30 d read 0 stale 2/1 = 2
        40 50 e read 0 stale 2/1 = 1""",
        "bcde",
    ),
}


@pytest.mark.parametrize("name", GOOD)
def test_a_linearizable_history_is_accepted(name):
    verdict = check(parse(GOOD[name]))
    assert verdict.ok, explained(verdict)


@pytest.mark.parametrize("name", BAD)
def test_non_linearizable_history_is_rejected(name):
    lines, named = BAD[name]
    verdict = check(parse(lines))
    assert not verdict.ok and not verdict.undecided
    clients = {o.client for o in verdict.violations[0].operations}
    assert clients >= set(named), explained(verdict)


def test_missing_keys_and_string_values_are_supported():
    good = """
        10 20 a set "lamp" "on" committed
        30 40 b read all = "lamp"="on"
        50 60 a add "lamp" 1 not-an-integer
        70 80 a cas "lamp" "on" nothing committed
        90 95 b read "lamp" = nothing
        96 97 a cas "lamp" nothing "off" committed
        98 99 b read all = "lamp"="off" """
    assert check(parse(good)).ok
    missing = """
        10 20 a set "lamp" "on" committed
        30 40 b read all ="""
    assert not check(parse(missing)).ok


def explained(verdict):
    return "\n".join(verdict.lines())


# A brute-force oracle for one key, using the real state machine.

VALUES = st.sampled_from((0, 1, "x", None))
NEAR_MAX = (1 << 31) - 2


def applied(store, operation):
    """Apply a write to `store`, and return its result code."""
    return store.apply(CHANGES[operation.kind](operation.key, *operation.arguments))


def fits(store, operation):
    """Apply `operation` to `store`, and return True if the response is the recorded one."""
    code = COMMITTED if operation.kind == "read" else applied(store, operation)
    is_right = operation.kind != "read" or store.get(operation.key) == operation.value
    return operation.code == INDETERMINATE or code == operation.code and is_right


def precedes(a, b):
    if a.returned_us is None or b.level == STALE != a.level:
        return False
    return a.returned_us < b.called_us


def is_linearizable(history):
    """Return True if some order, with or without each indeterminate write, fits the responses."""

    def search(snapshot_data, left):
        if all(operation.code == INDETERMINATE for operation in left):
            return True
        for operation in left:
            rest = [other for other in left if other is not operation]
            if any(precedes(other, operation) for other in rest):
                continue
            store = KeyValueStore()
            store.restore(snapshot_data)
            if fits(store, operation) and search(store.snapshot(), rest):
                return True
        return False

    return search(KeyValueStore().snapshot(), [o for o in history.operations if o.code != BUSY])


@st.composite
def received(draw):
    """Draw a history of a real state machine, and a copy with one response or time mutated."""
    history, store = OperationHistory(), KeyValueStore()
    key = draw(st.sampled_from((0, "a")))
    snapshots = [store.snapshot()]
    shown = 0
    for moment in range(30, 30 + 10 * draw(st.integers(1, 7)), 10):
        early, late = draw(st.integers(0, 25)), draw(st.integers(0, 25))
        common = {"client": "c", "key": key}
        common |= {"called_us": moment - early, "returned_us": moment + late}
        kind = draw(st.sampled_from(("read", "stale", *CHANGES)))
        if kind == "read":
            operation = Operation(kind="read", value=store.get(key), **common)
        elif kind == "stale":
            shown = draw(st.integers(shown, len(snapshots) - 1))
            older = KeyValueStore()
            older.restore(snapshots[shown])
            common |= {"called_us": moment, "returned_us": moment, "level": STALE}
            operation = Operation(kind="read", value=older.get(key), **common)
        else:
            arguments = {
                "set": st.tuples(VALUES.filter(lambda v: v is not None)),
                "add": st.tuples(st.sampled_from((1, 2, -1, NEAR_MAX))),
                "cas": st.tuples(VALUES, VALUES),
                "delete": st.just(()),
            }[kind]
            operation = Operation(kind=kind, arguments=draw(arguments), **common)
            answer = draw(st.sampled_from(("committed", "indeterminate", "never", "busy")))
            if answer in ("indeterminate", "never"):
                operation = replace(operation, code=INDETERMINATE, returned_us=None)
            elif answer == "busy":
                operation = replace(operation, code=BUSY)
            if answer not in ("never", "busy"):
                code = applied(store, operation)
                if answer != "indeterminate":
                    operation = replace(operation, code=code)
        history.operations.append(operation)
        snapshots.append(store.snapshot())
    at = draw(st.integers(0, len(history.operations) - 1))
    old = history.operations[at]
    if old.kind == "read":
        new = replace(old, value=draw(VALUES))
    else:
        later = draw(st.integers(1, 40))
        end = None if old.returned_us is None else old.returned_us + later
        new = replace(old, called_us=old.called_us + later, returned_us=end)
    operations = [*history.operations[:at], new, *history.operations[at + 1 :]]
    return history, replace(history, operations=operations)


@given(received())
@settings(max_examples=300, deadline=None)
def test_verdict_matches_brute_force(both):
    real, changed = both
    assert check(real).ok, str(real)
    expected = is_linearizable(changed)
    verdict = check(changed)
    event("can be" if expected else "cannot")
    assert verdict.ok is expected, str(changed)


# Long histories.


def long_history(seed, operations=4000, keys=10, kinds=("set", "set", "cas", "add", "read", "all")):
    """Generate a history of 20 clients, each with one operation in flight at a time."""
    rng = random.Random(seed)
    free_at = {"c%d" % client: rng.randrange(1000) for client in range(20)}
    asked = []
    for number in range(operations):
        client = min(free_at, key=free_at.get)
        called = free_at[client]
        returned = called + rng.randrange(500, 20000)
        free_at[client] = returned + rng.randrange(1, 100)
        asked.append((rng.randint(called, returned), number, client, called, returned))
    values = [KeyValueStore().get(key) for key in range(keys)]
    history = OperationHistory()
    for _, number, client, called, returned in sorted(asked):
        key, kind = rng.randrange(keys), rng.choice(kinds)
        common = {"client": client, "called_us": called, "returned_us": returned}
        if kind == "all":
            common |= {"kind": "read", "value": dict(enumerate(values))}
        elif kind == "read":
            common |= {"kind": kind, "key": key, "value": values[key]}
        else:
            arguments = {"set": (number,), "add": (1,), "cas": (values[key], number)}[kind]
            common |= {"kind": kind, "key": key, "arguments": arguments}
            indeterminate = kind != "cas" and rng.random() < 0.03
            if indeterminate:
                common |= {"returned_us": None, "code": INDETERMINATE}
            if not indeterminate or rng.random() < 0.5:
                values[key] = (values[key] or 0) + 1 if kind == "add" else number
        history.operations.append(Operation(**common))
    return history


@pytest.mark.parametrize("seed", range(3))
def test_a_long_history_needs_few_states(seed):
    history = long_history(seed)
    verdict = check(history)
    assert verdict.ok and verdict.states < 10 * len(history.operations)


@pytest.mark.parametrize("seed", range(3))
def test_one_stale_value_in_a_long_history_is_found_and_explained(seed):
    history = long_history(seed, operations=2000, keys=20)
    reads = [n for n, o in enumerate(history.operations) if o.kind == "read" and o.key is not None]
    position = reads[len(reads) * 3 // 4]
    history.operations[position] = replace(history.operations[position], value=0)
    (violation,) = check(history).violations
    assert history.operations[position] in violation.operations and len(violation.operations) <= 12


def test_a_key_with_too_many_states_is_undecided():
    verdict = check(long_history(0, operations=200, keys=1), states_max=10)
    assert not verdict.ok and not verdict.violations
    assert "key 0 is undecided" in explained(verdict)
