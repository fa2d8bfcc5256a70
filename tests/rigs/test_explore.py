"""rigs.explore: a packed state captures the entire core, and known bugs are found."""

from itertools import combinations_with_replacement, product
from random import Random

import pytest

from raftnow.raft import replication
from raftnow.raft.message import COMMAND, CONFIGURATION, FOLLOWER, LEADER, NOBODY
from raftnow.raft.wire import APPEND_DATA_MAX
from rigs.explore import model
from rigs.explore.model import StateSpace, dump, load
from rigs.explore.search import explore
from tests.support.broken import inject


def run(budget, **options):
    return explore(budget=budget, on_progress=lambda text: None, **options)


def states_of(budget, steps):
    """Yield (StateSpace, state) along a random walk of `steps` steps."""
    explored = StateSpace(budget)
    state = load(explored.initial())
    dice = Random(1)
    for _ in range(steps):
        actions = explored.actions(state)
        deliveries = [action for action in actions if action[0] == "deliver"]
        prefers_delivery = deliveries and dice.random() < 0.9
        action = dice.choice(deliveries if prefers_delivery else actions)
        successor = explored.successors(state, action)[0][1]
        state = load(dump(successor))
        yield explored, state


@pytest.mark.costly
def test_packed_state_captures_the_entire_core():
    """A step depends only on the packed state, not on the states that the core was in before."""
    budget = dict.fromkeys(model.KINDS, 200)
    roles = set()

    for explored, state in states_of(budget, 400):
        fresh = StateSpace(budget)
        explored.check_progress(state)
        for action in fresh.actions(state):
            assert explored.successors(state, action) == fresh.successors(state, action), action
        for raft, (packed, durable) in zip(fresh.cores.values(), state[0], strict=True):
            model.unpack(raft, packed, durable)
            assert model.pack(raft) == packed
            roles.add(raft.role)

    assert {LEADER, FOLLOWER} <= roles


@pytest.mark.real_time
def test_a_small_exploration_is_complete():
    result = run({"timeout": 1})

    assert result["ok"]
    assert result["complete"]
    assert result["states"] > 50


@pytest.mark.slow
def test_a_forgotten_vote_is_found_with_its_path(monkeypatch):
    """The bug shows only after a vote, a power cut, and a second candidate in the same term."""
    unpack = model.unpack

    def forget(raft, packed, durable):
        unpack(raft, packed, durable)
        if packed is model._BLANK:
            raft.vote = NOBODY

    monkeypatch.setattr(model, "unpack", forget)

    result = run({"timeout": 2, "crash": 1}, states=1_000_000)

    assert not result["ok"], result
    assert "lead term 1" in result["violation"], result
    path = result["path"]
    assert any("power off" in step or "crash" in step for step in path)
    assert len([step for step in path if step.startswith("timeout")]) == 2
    assert len(path) <= 12


def caught(what, budget, **options):
    """Assert that an exploration finds a violation whose text contains `what`."""
    result = run(budget, **options)
    assert not result["ok"], result
    assert what in result["violation"], result


@pytest.mark.real_time
@pytest.mark.costly
def test_caught_voting_twice(monkeypatch):
    inject("a node votes twice in one term", monkeypatch)
    caught("election safety", {"timeout": 2})


@pytest.mark.slow
def test_caught_deleting_without_a_conflict(monkeypatch):
    inject("the log is truncated without a conflict", monkeypatch)
    budget = {"timeout": 1, "propose": 2, "duplicate": 1}

    result = run(budget, states=100_000)

    assert not result["ok"], result


@pytest.mark.real_time
def test_caught_a_follower_that_is_never_brought_up_to_date(monkeypatch):
    inject("a leader ignores a valid rejection", monkeypatch)
    caught("progress: leader 1 does not bring node", {"timeout": 1})


def logs():
    """Yield every log with terms 1 to 3 and up to five entries after the first."""
    first = (1, CONFIGURATION, StateSpace({}).cores[1].configuration.encode())
    for count in range(6):
        for terms in combinations_with_replacement((1, 2, 3), count):
            yield first, *[(term, COMMAND, b"") for term in terms]


def match(one, other):
    """Return True if two logs satisfy the log matching property (§5.3)."""
    equal = [a[0] == b[0] for a, b in zip(one, other, strict=False)]
    # Once the terms have differed at one index, they must differ at all later ones.
    return equal == sorted(equal, reverse=True)


@pytest.mark.parametrize("free", [12, APPEND_DATA_MAX], ids=["small frames", "frames"])
@pytest.mark.slow
def test_a_leader_brings_any_log_up_to_date(monkeypatch, free):
    """With small frames a retransmission takes several, and only the last requests an ack."""
    monkeypatch.setattr(replication, "APPEND_DATA_MAX", free)
    explored = StateSpace({})
    leader = explored.cores[1]
    follower = explored.cores[2]
    for one, other in product(logs(), repeat=2):
        if match(one, other):
            nodes = []
            for raft, term, log in ((leader, 3, one), (follower, 3, other)):
                durable = term, NOBODY, log
                model.unpack(raft, model._BLANK, durable)
                if raft is leader:
                    raft.become_candidate()
                    raft.become_leader()
                nodes.append((model.pack(raft), (raft.term, NOBODY, model._entries(raft))))
            explored.check_progress((tuple(nodes),))
