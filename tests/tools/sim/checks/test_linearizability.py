"""The linearizability checker accepts correct histories, and names what is wrong with others."""

from dataclasses import replace
from random import Random

import pytest

from raftnow.client.text.store_text import contents
from raftnow.firmware.store.kvstore import KeyValueStore, add_command, cas_command, set_command
from raftnow.firmware.store.results import FULL, MISMATCH
from raftnow.raft.wire.message import BUSY, COMMITTED, INDETERMINATE, STALE
from raftnow.tools.sim.checks.linearizability import (
    Applied,
    NotLinearizable,
    OperationHistory,
    Read,
    Write,
    check,
    execute,
)
from raftnow.tools.sim.workloads.writes import Workload

A1 = set_command("a", 1)
A2 = set_command("a", 2)
B1 = set_command("ab", 1)
ADD = add_command("a", 1)


def write(command, called, applied, returned, code=COMMITTED, **more):
    """Return the events of one write: one Write, and any number of Applied events.

    `called` and `returned` are times. `returned` is None if the client never got a result.
    `applied` lists the times of the Applied events. Each of them uses its time as its log index.
    """
    if returned is None:
        code = INDETERMINATE
    times = {"called_us": called, "returned_us": returned, "index": min(applied, default=0)}
    request = Write(client="w", command=command, code=code, **times, **more)
    return [request, *(Applied(at, at, command) for at in applied)]


def read(called, returned, values, **more):
    """Return the events of a read that ran between the two times, and saw `values`."""
    more = {"prefix": "a"} | more
    return [Read(client="r", called_us=called, returned_us=returned, values=values, **more)]


def stale_read(called, returned, values, boot=(1, 1)):
    """Return the events of a stale read. `boot` identifies one boot of one node."""
    return read(called, returned, values, level=STALE, boot=boot)


def history(events):
    def of_kind(kind):
        return [event for event in events if isinstance(event, kind)]

    applied = sorted(of_kind(Applied), key=lambda event: event.at_us)
    return OperationHistory(applied, of_kind(Write), of_kind(Read))


SET = write(A1, 10, [15], 20)
BOTH = SET + write(B1, 10, [18], 20)
GOOD = {
    "nothing": [],
    "a concurrent read sees either value": SET + read(11, 16, {}) + read(12, 16, {"a": 1}),
    "an indeterminate write appears late": write(A1, 10, [50], None) + read(60, 70, {"a": 1}),
    "an indeterminate write never appears": write(A1, 10, [], None) + read(60, 70, {}),
    "a rejected write never appears": write(A1, 10, [], 20, BUSY) + read(60, 70, {}),
    "equal writes": write(ADD, 5, [30], None) + write(ADD, 10, [15], 20, value=1),
    "a read of one key": BOTH + read(30, 40, {"a": 1}, key="a"),
    "a read of a prefix": BOTH + read(30, 40, {"ab": 1}, prefix="ab"),
    "a restarted node goes back": SET
    + stale_read(30, 40, {"a": 1})
    + stale_read(50, 60, {}, (1, 2)),
    "overlapping stale reads": SET + stale_read(30, 40, {"a": 1}) + stale_read(35, 60, {}),
}
_NO_MATCH = "matches none of the states"
_NOT_PENDING = "no such write is pending"
BAD = {
    "a lost write": (SET + read(30, 40, {}), _NO_MATCH),
    "an overwritten value": (SET + write(A2, 21, [22], 23) + read(30, 40, {"a": 1}), _NO_MATCH),
    "a read from the future": (SET + read(1, 5, {"a": 1}), _NO_MATCH),
    "a stale read from the future": (SET + stale_read(1, 5, {"a": 1}), _NO_MATCH),
    "a stale read goes back": (
        SET + stale_read(30, 40, {"a": 1}) + stale_read(50, 60, {}),
        _NO_MATCH,
    ),
    "a read mixes two moments": (BOTH + read(1, 40, {"ab": 1}), _NO_MATCH),
    "a read has the wrong type": (SET + read(30, 40, {"a": True}), _NO_MATCH),
    "a committed write is not applied": (write(A1, 10, [], 20), "never applied"),
    "a rejected write is applied": (write(A1, 10, [15], 20, BUSY), _NOT_PENDING),
    "a write is applied before its call": (write(A1, 10, [5], 20), _NOT_PENDING),
    "a write is applied after its return": (write(A1, 10, [25], 20), _NOT_PENDING),
    "a write is applied twice": (write(ADD, 10, [15, 16], 20), _NOT_PENDING),
    "an indeterminate write is applied twice": (write(ADD, 10, [15, 16], None), _NOT_PENDING),
    "an add returns another sum": (SET + write(ADD, 10, [16], 20, value=1), "1 instead of 2"),
    "a cas wins wrongly": (SET + write(cas_command("a", None, 2), 10, [16], 20), "should be"),
    "a cas fails wrongly": (SET + write(cas_command("a", 1, 2), 9, [16], 20, MISMATCH), "should"),
    "an empty store is full": (write(A1, 10, [15], 20, FULL), "should be: committed"),
}


@pytest.mark.parametrize("name", GOOD)
def test_linearizable_history_is_accepted(name):
    check(history(GOOD[name]))


@pytest.mark.parametrize("name", BAD)
def test_non_linearizable_history_is_rejected_with_a_reason(name):
    events, reason = BAD[name]
    with pytest.raises(NotLinearizable, match=reason):
        check(history(events))


def test_equal_writes_with_other_results_may_return_in_any_order():
    claim = cas_command("a", None, 1)
    winner, winner_applied = write(claim, called=10, applied=[15], returned=30)
    loser, loser_applied = write(claim, called=10, applied=[16], returned=20, code=MISMATCH)
    # Without their log indexes, the check has to work out which write was applied first.
    writes = [replace(winner, index=None), replace(loser, index=None)]

    check(history([*writes, winner_applied, loser_applied]))


def test_wrong_log_index_is_rejected():
    request, applied = SET
    with pytest.raises(NotLinearizable):
        check(history([replace(request, index=3), applied]))


@pytest.mark.parametrize("bytes_max", [100, 300])
@pytest.mark.costly
def test_specification_agrees_with_the_store_on_random_commands(bytes_max):
    store = KeyValueStore(bytes_max)
    random = Random(bytes_max)
    values = contents(store)
    workload = Workload(store)
    codes = set()

    for number in range(3000):
        command = workload.command(random, number)
        values, code, _ = execute(values, command, bytes_max)
        assert (code, values) == (store.apply(command), contents(store))
        codes.add(code)

    assert len(codes) == 6, "the workload causes each of its result codes"


def test_equal_adds_in_one_entry_are_told_apart_by_their_sums():
    """The first add has timed out, so only the second one has returned a sum."""
    timed_out = Write(client="w", command=ADD, called_us=1)

    def history_with(total):
        answered = replace(timed_out, returned_us=9, code=COMMITTED, index=1, value=total)
        return OperationHistory([Applied(5, 1, ADD)] * 2, [timed_out, answered])

    check(history_with(2))
    with pytest.raises(NotLinearizable):
        check(history_with(3))
