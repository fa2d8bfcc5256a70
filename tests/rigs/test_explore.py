"""rigs.explore: a packed state captures the entire core, and known bugs are found."""

from itertools import combinations_with_replacement, product
from random import Random

import pytest

from raftnow.raft import replication
from raftnow.raft.message import COMMAND, CONFIGURATION, FOLLOWER, LEADER, NOBODY
from raftnow.raft.wire import APPEND_DATA_MAX
from rigs.explore import model
from rigs.explore.model import StateSpace, dump, load
from rigs.explore.search import _model_for, explore
from tests.support.broken import inject


def explore_quietly(budget, **options):
    # A worker thread must not reuse the cores of an earlier test, which may have had a bug.
    _model_for.cache_clear()
    return explore(budget=budget, on_progress=lambda text: None, **options)


def random_walk(budget, steps):
    """Yield (StateSpace, state) along a random walk of `steps` steps."""
    space = StateSpace(budget)
    state = load(space.initial())
    rng = Random(1)
    for _ in range(steps):
        actions = space.actions(state)
        # Mostly deliver messages. Otherwise faults and timeouts would prevent any progress.
        deliveries = [action for action in actions if action[0] == "deliver"]
        prefers_delivery = deliveries and rng.random() < 0.9
        action = rng.choice(deliveries if prefers_delivery else actions)
        _, successor = space.successors(state, action)[0]
        state = load(dump(successor))
        yield space, state


@pytest.mark.costly
def test_packed_state_captures_the_entire_core():
    """A step depends only on the packed state, not on the states that the core was in before."""
    budget = dict.fromkeys(model.KINDS, 200)
    roles = set()

    for space, state in random_walk(budget, steps=400):
        # `space` has reused its Raft cores throughout the walk, whereas `fresh` has new ones.
        fresh = StateSpace(budget)
        space.check_progress(state)
        for action in fresh.actions(state):
            assert space.successors(state, action) == fresh.successors(state, action), action

        nodes, *_ = state
        for raft, (packed, durable) in zip(fresh.cores.values(), nodes, strict=True):
            model.unpack(raft, packed, durable)
            assert model.pack(raft) == packed
            roles.add(raft.role)

    assert {LEADER, FOLLOWER} <= roles


@pytest.mark.real_time
def test_a_small_exploration_is_complete():
    result = explore_quietly({"timeout": 1})

    assert result["ok"]
    assert result["complete"]
    assert result["states"] > 50


@pytest.mark.slow
def test_a_forgotten_vote_is_found_with_its_path(worker_thread, monkeypatch):
    """The bug shows only after a vote, a power cut, and a second candidate in the same term."""
    unpack = model.unpack

    def unpack_and_forget_vote(raft, packed, durable):
        unpack(raft, packed, durable)
        has_restarted = packed is model._BLANK
        if has_restarted:
            raft.vote = NOBODY

    monkeypatch.setattr(model, "unpack", unpack_and_forget_vote)

    result = explore_quietly({"timeout": 2, "crash": 1}, states=1_000_000)

    assert not result["ok"], result
    assert "lead term 1" in result["violation"], result
    path = result["path"]
    assert any("power off" in step or "crash" in step for step in path)
    assert len([step for step in path if step.startswith("timeout")]) == 2
    assert len(path) <= 12


def assert_violation_is_found(what, budget, **options):
    """Assert that an exploration finds a violation whose text contains `what`."""
    result = explore_quietly(budget, **options)
    assert not result["ok"], result
    assert what in result["violation"], result


@pytest.mark.real_time
@pytest.mark.costly
def test_voting_twice_is_found(worker_thread, monkeypatch):
    inject("a node votes twice in one term", monkeypatch)
    assert_violation_is_found("election safety", {"timeout": 2})


@pytest.mark.slow
def test_truncation_without_a_conflict_is_found(worker_thread, monkeypatch):
    inject("the log is truncated without a conflict", monkeypatch)
    budget = {"timeout": 1, "propose": 2, "duplicate": 1}

    result = explore_quietly(budget, states=100_000)

    assert not result["ok"], result


@pytest.mark.real_time
def test_follower_that_is_never_brought_up_to_date_is_found(worker_thread, monkeypatch):
    inject("a leader ignores a valid rejection", monkeypatch)
    assert_violation_is_found("progress: leader 1 does not bring node", {"timeout": 1})


def all_short_logs():
    """Yield every log that has a configuration entry and up to five commands of terms 1 to 3."""
    first = (1, CONFIGURATION, StateSpace({}).cores[1].configuration.encode())
    for count in range(6):
        for terms in combinations_with_replacement((1, 2, 3), count):
            yield first, *[(term, COMMAND, b"") for term in terms]


def satisfy_log_matching(one, other):
    """Return True if two logs satisfy the log matching property (§5.3)."""
    # An entry's first field is its term.
    terms_equal = [a[0] == b[0] for a, b in zip(one, other, strict=False)]
    # Once the terms have differed at one index, they must differ at all later ones. So every True
    # must come before every False.
    return terms_equal == sorted(terms_equal, reverse=True)


@pytest.mark.parametrize("frame_capacity", [12, APPEND_DATA_MAX], ids=["small frames", "frames"])
@pytest.mark.slow
def test_a_leader_brings_any_log_up_to_date(monkeypatch, frame_capacity):
    """With small frames, a retransmission takes several frames. Only the last requests an ack."""
    monkeypatch.setattr(replication, "APPEND_DATA_MAX", frame_capacity)
    space = StateSpace({})
    leader = space.cores[1]
    follower = space.cores[2]

    def start_node(raft, log):
        """Start `raft` with `log` in term 3, and return its (packed state, durable state)."""
        model.unpack(raft, model._BLANK, (3, NOBODY, log))
        if raft is leader:
            raft.become_candidate()
            raft.become_leader()
        return model.pack(raft), (raft.term, NOBODY, model._entries(raft))

    for leader_log, follower_log in product(all_short_logs(), repeat=2):
        if satisfy_log_matching(leader_log, follower_log):
            nodes = start_node(leader, leader_log), start_node(follower, follower_log)
            # This raises if the follower does not catch up.
            space.check_progress((nodes,))
