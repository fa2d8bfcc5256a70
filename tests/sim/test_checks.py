"""Each property that the simulator checks catches a deliberately broken core.

Each test injects a bug of a kind seen in real systems (docs/design/protocol.md lists the rules),
and names the property that must catch it.
"""

import subprocess
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

from raftnow.firmware.driver import Driver
from raftnow.firmware.membership.peers import Peers
from raftnow.firmware.replica import Replica
from raftnow.firmware.store.kvstore import KeyValueStore, set_command
from raftnow.raft import acks, core, election, replication, sessions, snapshot
from raftnow.raft.core import Raft
from raftnow.raft.log import Log
from raftnow.raft.membership import Configuration
from raftnow.raft.message import (
    APPEND,
    CANDIDATE,
    COMMITTED,
    FOLLOWER,
    LEADER,
    LEASE,
    METADATA,
    NO_LEADER,
    NOBODY,
    NOOP,
    PRE_VOTE,
    VOTE,
    VOTE_REQUEST,
)
from raftnow.raft.proposals import Proposals
from raftnow.raft.sessions import Sessions
from raftnow.raft.state import RaftState
from raftnow.tools.build import ROOT
from raftnow.tools.sim.checks import Checks, Violation
from raftnow.tools.sim.faults import RandomFaults, settle
from raftnow.tools.sim.histories import LINEARIZABILITY, check_linearizability
from raftnow.tools.sim.world import World
from rigs.fuzz import campaign
from rigs.fuzz.campaign import fuzz
from tests.sim.test_sim import led, printed, write


def swarm(nodes, seeds=range(1, 60), settings=None):
    for seed in seeds:
        world = World(seed, nodes, settings=settings)
        RandomFaults(world, 20)
        world.run_until(20_000)
        settle(world)


def caught_in_a_swarm(name, play, nodes):
    """Require some run to violate property `name`; other runs may violate another one first."""
    seen = set()
    for seed in range(1, 100):
        try:
            play(nodes, seeds=[seed])
        except Violation as violation:
            seen.add(violation.property)
            if violation.property == name:
                return
        except AssertionError as failed:  # the core's own assertion of an impossible state
            seen.add(str(failed) or "no node fails")
    raise AssertionError("only %s" % seen)


def caught(name, play, *arguments):
    with pytest.raises(Violation) as violation:
        play(*arguments)
    assert violation.value.property == name, violation.value
    assert "seed %d" % violation.value.seed in str(violation.value)
    return violation.value


def handle(monkeypatch, kind, handler):
    monkeypatch.setitem(core._HANDLERS, kind, handler)


def test_caught_voting_twice(monkeypatch):
    def on_vote_request(raft, message):
        if not message.flags & PRE_VOTE and raft.role == FOLLOWER:
            raft.vote = NOBODY
        election.on_vote_request(raft, message)

    handle(monkeypatch, VOTE_REQUEST, on_vote_request)
    caught("one vote per term", swarm, 5)


def test_caught_election_by_a_minority(monkeypatch):
    two = property(lambda configuration: 2, lambda configuration, value: None)
    monkeypatch.setattr(Configuration, "majority", two, raising=False)
    for module in (replication, acks):
        monkeypatch.setattr(module, "advance_commit", lambda raft: None)  # hide other symptoms
    world = World(1, 5)
    world.partition([[1, 2], [3, 4, 5]])
    caught("election safety", world.run, 2000)


def test_caught_a_candidate_whose_log_changes(monkeypatch):
    def on_vote(raft, message):
        if raft.role == CANDIDATE:
            raft.append((raft.log.last_term, NOOP, b""))
        election.on_vote(raft, message)

    handle(monkeypatch, VOTE, on_vote)
    caught("stable candidate", World(1, 5).run, 2000)


def test_caught_a_vote_for_a_shorter_log(monkeypatch):
    monkeypatch.setattr(Log, "is_up_to_date", lambda log, index, term: True)
    caught_in_a_swarm("leader completeness", swarm, 3)


def test_caught_overwriting_without_truncating(monkeypatch):
    def truncate(log, index):
        log._entries[index - 1 : index] = [(0, 0, b"")]

    monkeypatch.setattr(Log, "truncate", truncate)
    caught("log matching", swarm, 3)


@pytest.mark.slow
def test_caught_committing_entries_that_do_not_match(monkeypatch):
    def on_append(raft, message):
        replication.on_append(raft, message)
        if message.term == raft.term:
            commit_index = min(message.commit_index, raft.log.last_index)
            raft.commit_index = max(raft.commit_index, commit_index)

    handle(monkeypatch, APPEND, on_append)
    caught("state machine safety", swarm, 5)


def test_caught_accepting_delayed_frames(monkeypatch):
    monkeypatch.setattr(Peers, "_late", lambda peers, message: 5000)
    caught("presence", swarm, 3)


def test_caught_a_decreasing_commit_index(monkeypatch):
    def on_append(raft, message):
        replication.on_append(raft, message)
        if message.term == raft.term:
            raft.commit_index = min(raft.commit_index, message.commit_index)

    handle(monkeypatch, APPEND, on_append)
    caught("monotonicity", swarm, 3)


def test_caught_a_term_forgotten_at_restart(monkeypatch):
    restore = Raft.restore
    monkeypatch.setattr(Raft, "restore", lambda raft, t, v, e, s: restore(raft, 0, NOBODY, e, s))
    caught("monotonicity", swarm, 3)


def test_caught_a_leader_that_floods_the_channel(monkeypatch):
    def lead(raft, lead=replication.tick_leader):
        lead(raft)
        raft.heartbeat_at_ms = min(raft.heartbeat_at_ms, raft.now_ms + 10)

    monkeypatch.setattr(replication, "tick_leader", lead)
    caught("airtime", lambda: led().run(1000))


def read_at_a_deposed_leader():
    """Read from an isolated leader after its successor has committed a write."""
    settings = {"election_max_ms": 2000}
    world = World(5, 5, settings=settings)
    assert world.run_until_true(lambda: world.leader() and world.checks.committed, 10_000)
    world.run(200)
    old = world.leader()
    world.partition([[old], [node_id for node_id in world.nodes if node_id != old]])
    assert world.run_until_true(lambda: world.leader() != old, 10_000)
    asked = world.propose(world.leader(), set_command(0, 1))
    assert world.run_until_true(lambda: asked.code is not None, 1000)
    assert asked.code == COMMITTED and world.nodes[old].raft.role == LEADER
    world.read(old)
    world.run(1000)
    return world


def test_caught_a_read_without_a_majority(monkeypatch):
    monkeypatch.setattr(acks, "is_confirmed", lambda raft, seq: True)
    caught("linearizable reads", read_at_a_deposed_leader)


small_logs = partial(swarm, settings={"snapshot_entries": 4, "keep_entries": 0})


def isolated_leader(seed, drift_ppm):
    """Make lease reads on an isolated leader while the others elect a new one and write."""
    world = led(seed, 3, drift_ppm=drift_ppm)
    leader = world.leader()
    others = [node_id for node_id in world.nodes if node_id != leader]
    for value in range(4):  # their acks renew the lease
        write(world, leader, 1, value)
    world.partition([[leader], others])
    for _ in range(80):
        world.propose(others[0], set_command(0, 1))
        world.read(leader, LEASE)
        world.run(10)
    return world


@pytest.mark.parametrize("seed", range(1, 21))
@pytest.mark.slow
def test_lease_expires_in_time_with_bounded_clock_drift(seed):
    """Two clocks differ in rate by at most 2 %, the `drift_percent` setting."""
    assert isolated_leader(seed, 10_000).checks.counts["reads"] > 0


def test_caught_clock_drift_beyond_the_bound():
    """A leader whose clock is far too slow uses its lease after the lease grants have expired."""
    with pytest.raises(Violation) as violation:
        for seed in range(1, 61):
            isolated_leader(seed, 600_000)
    assert violation.value.property == "linearizable reads"


def test_caught_by_the_linearizability_check_alone(monkeypatch):
    """The client history reveals the same bug, without inspecting the nodes."""
    monkeypatch.setattr(Checks, "read_ends", lambda *_: None)
    with pytest.raises(Violation) as violation:
        for seed in range(1, 61):
            check_linearizability(isolated_leader(seed, 600_000))
    assert violation.value.property == LINEARIZABILITY
    assert "lease read" in violation.value.facts


@pytest.mark.slow
def test_caught_a_snapshot_with_entries_that_are_not_committed(monkeypatch):
    take = snapshot.take

    def hasty(raft):
        taken = take(raft)
        taken.index, taken.term = raft.log.last_index, raft.log.last_term
        return taken

    monkeypatch.setattr(snapshot, "take", hasty)
    monkeypatch.setattr(snapshot, "compact", lambda raft: raft.log.compact(raft.snapshot.index))
    caught_in_a_swarm("state machine safety", small_logs, 3)


@pytest.mark.slow
def test_caught_a_snapshot_that_lacks_values(monkeypatch):
    restore = KeyValueStore.restore

    def forgetful(state_machine, *parts):
        restore(state_machine, *parts)
        KeyValueStore.apply(state_machine, set_command(0, 0))  # unseen by the simulator

    monkeypatch.setattr(KeyValueStore, "restore", forgetful)
    caught("store", small_logs, 3)


def test_caught_a_leader_that_changes_its_own_log(monkeypatch):
    propose = Raft.propose

    def replacing(raft, data, kind):
        if raft.role == LEADER and raft.log.last_index > raft.commit_index:
            raft.log.truncate(raft.log.last_index)
        return propose(raft, data, kind)

    def play(world):
        leader = world.leader()
        write(world, leader, 0, 0)
        for value in (1, 2):
            world.propose(leader, set_command(0, value))

    monkeypatch.setattr(Raft, "propose", replacing)
    caught("leader append-only", play, led())


def test_caught_sending_before_writing_to_flash(monkeypatch):
    monkeypatch.setattr(Driver, "_save", lambda driver, todo: driver.raft.saved())
    caught("durable before sent", swarm, 3)


def test_caught_counting_a_majority_wrongly(monkeypatch):
    def advance_commit(raft):
        raft.commit_index = raft.log.last_index

    monkeypatch.setattr(replication, "advance_commit", advance_commit)
    caught("durable majority", swarm, 3)


def test_caught_applying_a_different_entry(monkeypatch):
    entry = Log.entry
    apply_committed = Raft.apply

    def on_node_2(raft, applied):
        if raft.id == 2:
            raft.log.entry = lambda index: (1, 1, set_command(0, entry(raft.log, index)[0]))
        apply_committed(raft, applied)
        raft.log.__dict__.pop("entry", None)

    monkeypatch.setattr(Raft, "apply", on_node_2)
    caught("state machine safety", swarm, 3)


def answer_what_is_sent(monkeypatch, code, named=True):
    """Inject a bug: a leader reports `code` to its own app as soon as it appends the entry."""
    send = Proposals._send

    def hasty(proposals, due):
        send(proposals, due)
        for own in due:
            if own.copies and proposals.raft.role == LEADER:
                index = proposals.raft.log.last_index if named else 0
                proposals._end(own, code, index, proposals.raft.term)

    monkeypatch.setattr(Proposals, "_send", hasty)


def test_caught_a_premature_committed_result(monkeypatch):
    answer_what_is_sent(monkeypatch, COMMITTED)
    caught("durability", swarm, 3)


def test_caught_a_retry_applied_twice(monkeypatch):
    """CockroachDB #10602."""
    monkeypatch.setattr(sessions._Session, "result", lambda session, sequence: (0, 0, 0))
    caught("exactly once", swarm, 3)


def test_caught_a_session_table_that_is_not_in_the_snapshot(monkeypatch):
    """redisraft #568."""
    monkeypatch.setattr(
        Sessions, "restore", lambda table, snapshot_data, state: table.state_machine.restore(*state)
    )
    caught("store", small_logs, 3)


@pytest.mark.parametrize("named", (False, True), ids=("no entry", "its entry"))
def test_caught_a_wrong_rejection(monkeypatch, named):
    answer_what_is_sent(monkeypatch, NO_LEADER, named)
    caught_in_a_swarm("exactly once", swarm, 3)


def test_caught_an_assertion(monkeypatch):
    def on_append(raft, message):
        assert raft.role == LEADER, "injected failure"

    handle(monkeypatch, APPEND, on_append)
    assert "injected failure" in caught("no node fails", swarm, 3).facts


def test_caught_a_node_that_does_not_notice_that_it_is_behind(monkeypatch):
    def play():
        world = led(3)
        leader = world.leader()
        mute = leader % 3 + 1
        world.cut(leader, mute)
        for other in {1, 2, 3} - {mute}:
            world.cut(mute, other)
        world.propose(leader, set_command(0, 1))
        world.run(100)
        world.mend(leader, mute)
        world.run(5000)

    play()
    monkeypatch.setattr(Replica, "is_current", lambda replica: replica.raft.leader != NOBODY)
    caught("freshness", play)


def never(raft):
    raft.election_at_ms = 1 << 29


def test_caught_a_cluster_that_makes_no_progress(monkeypatch):
    monkeypatch.setattr(election, "reset_timer", never)
    caught("liveness", swarm, 3)


def test_violation_includes_a_command_that_reproduces_it(monkeypatch, capsys):
    monkeypatch.setattr(election, "reset_timer", never)
    monkeypatch.setattr(campaign, "workers", ThreadPoolExecutor)  # threads see the injected bug
    fuzzed = fuzz(1, 0, 2, first_seed=7)
    assert not fuzzed["ok"] and fuzzed["violation"]["seed"] == 7
    assert fuzzed["violation"]["property"] == "liveness"
    assert fuzzed["violation"]["replay"] in capsys.readouterr().err
    make, *arguments = fuzzed["violation"]["replay"].split()
    recipe = subprocess.check_output([make, "--dry-run", *arguments], cwd=ROOT, text=True)
    words = recipe.rpartition("-m rigs ")[2].partition("\n")[0].split()
    assert printed(1, *words)["violation"] == fuzzed["violation"]


@pytest.mark.parametrize("seed", (1, 2, 3))
@pytest.mark.slow
def test_leader_stalled_for_500_ms_serves_no_stale_read(seed):
    """As in a garbage collection or flash erase. The checker would catch any stale read."""
    world = World(seed, 5)
    changes = 0
    for number in range(10):
        assert world.run_until_true(world.leader, 5000)
        world.run(300)
        stalled = world.leader() or 1
        world.stall(stalled, 500)
        readings = []
        for step in range(12):  # during the stall, at its end, and after it
            world.propose(stalled % 5 + 1, set_command(0, 12 * number + step))
            readings.append(world.read(stalled, LEASE))
            world.run(60)
        world.run(500)
        assert any(reading.code == COMMITTED for reading in readings)
        changes += world.leader() != stalled
    assert changes >= 5, "500 ms are longer than any election timeout"


def test_caught_running_an_uncommitted_app(monkeypatch):
    append = RaftState.append

    def hasty(state, entry):
        state.sessions.apply(0, entry[1] if entry[1] == METADATA else NOOP, entry[2])
        return append(state, entry)

    def play():
        world = led(5)
        leader = world.leader()
        world.partition([[leader], [node_id for node_id in world.nodes if node_id != leader]])
        world.app(1)
        world.run(1500)
        world.heal()
        world.run(1500)

    play()
    monkeypatch.setattr(RaftState, "append", hasty)
    caught("apps", play)
