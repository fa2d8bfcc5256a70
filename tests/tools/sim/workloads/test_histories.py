"""The linearizability check of the simulator's client history."""

from dataclasses import replace
from random import Random

import pytest

from raftnow.client.text.store_text import contents
from raftnow.firmware.store.kvstore import (
    KeyValueStore,
    add_command,
    cas_command,
    delete_command,
    set_command,
)
from raftnow.firmware.store.results import MISMATCH, NOT_AN_INTEGER
from raftnow.raft.wire.message import (
    BAD_COMMAND,
    COMMITTED,
    INDETERMINATE,
    LEASE,
    LINEARIZABLE,
    STALE,
)
from raftnow.tools.sim.checks.linearizability import NotLinearizable, Read, check, execute
from raftnow.tools.sim.workloads.histories import LINEARIZABILITY, check_linearizability, history_of
from raftnow.tools.sim.workloads.liveness import settle
from raftnow.tools.sim.workloads.writes import Workload
from tests.rigs.fuzz import campaign, runs
from tests.rigs.fuzz.profiles import plan_run
from tests.rigs.fuzz.runs import FaultRun
from tests.support.worlds import world_with_leader


def await_result(world, request):
    assert world.run_until_true(lambda: request.code is not None, 5000)
    return request


def test_history_records_all_operations_and_results():
    world = world_with_leader(nodes=3)

    # Each write is (proposing node, command, expected result).
    writes = [
        (1, set_command(1, 34), COMMITTED),
        (2, add_command(0, -5), COMMITTED),
        (3, cas_command(1, 35, 36), MISMATCH),
        (1, set_command("größe", "on"), COMMITTED),
        (1, cas_command("k", None, 3), COMMITTED),
        (2, add_command("größe", 4), NOT_AN_INTEGER),
        (2, delete_command("größe"), COMMITTED),
        (3, b"\xff", BAD_COMMAND),
    ]
    for node_id, command, _ in writes:
        await_result(world, world.propose(node_id, command))

    world.run(200)
    assert await_result(world, world.read(2)).code == COMMITTED

    await_result(world, world.read(world.leader(), LEASE))
    world.read(3, STALE)

    # The last write finds no majority, and so has no result.
    leader = world.leader()
    world.crash(leader)
    others = [node_id for node_id in world.nodes if node_id != leader]
    world.links.partition([[node_id] for node_id in world.nodes])
    world.propose(others[0], set_command(0, 7))

    history = history_of(world)
    codes = [code for _, _, code in writes]
    assert [write.code for write in history.writes] == [*codes, INDETERMINATE]
    assert [one.command for one in history.applied] == [one.command for one in history.writes[:-1]]
    assert [read.level for read in history.reads] == [LINEARIZABLE, LEASE, STALE]
    check_linearizability(world)


@pytest.mark.costly
def test_runs_with_faults_have_reads_of_every_level():
    levels = set()
    count = 0

    for seed in (1, 2, 5, 7):
        world = FaultRun(plan_run(seed, nodes=3, seconds=5)).world
        world.run_until(8000)
        runs.settle(world)
        history = history_of(world)
        count += len(history.writes) + len(history.reads)
        levels.update(read.level for read in history.reads)

    assert count > 100
    assert levels == {STALE, LINEARIZABLE, LEASE}


def test_every_forged_read_that_mixes_two_moments_is_detected():
    """Each value in a forged read was once in the store, but never together with the others."""
    world = world_with_leader(nodes=3)
    random = Random(1)
    workload = Workload(KeyValueStore())
    for number in range(60):
        await_result(world, world.propose(1 + number % 3, workload.command(random, number)))
    history = history_of(world)
    check(history)  # without a forged read, the history passes

    # Work out the contents of the store after each write.
    states = [contents(KeyValueStore())]
    for applied in history.applied:
        state, _, _ = execute(states[-1], applied.command, history.bytes_max)
        states.append(state)
    forged = 0

    # To forge a read, take a real state and change one key to the value it has four writes later.
    for old, new in zip(states, states[4:], strict=False):
        changed = [key for key in new if new[key] != old.get(key)]
        if not changed:
            continue
        key = changed[-1]
        mixed = old | {key: new[key]}
        # A mix that the store really held at some moment is no forgery. Check at most 30.
        if mixed not in states and forged < 30:
            forged += 1
            read = Read(client="forger", called_us=0, returned_us=world.now_us, values=mixed)
            with pytest.raises(NotLinearizable, match="forger"):
                check(replace(history, reads=[read]))

    assert forged > 10


def test_wrong_read_result_is_detected_at_the_end_of_a_run(monkeypatch):
    """One read result of a run is falsified."""

    def settle_and_falsify(world):
        settle(world)
        reading = await_result(world, world.read(1))
        reading.values["0"] = -77

    monkeypatch.setattr(runs, "settle", settle_and_falsify)

    result = campaign.run(seed=3, nodes=3, seconds=3)

    assert not result["ok"]
    assert result["violation"]["property"] == LINEARIZABILITY
