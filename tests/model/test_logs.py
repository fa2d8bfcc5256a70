"""What we know about logs, compared with the real logs of nodes that follow §5.3."""

import pytest

from raftnow.host_ui.model.logs import ObservedLog
from raftnow.raft.message import ACK, FOLLOWER, STATUS, SUCCESS, VOTE_REQUEST
from raftnow.tools.sim.rng import Rng
from tests.model.test_model import FrameSource


def terms(log, last=None):
    return [log.term_at(index) for index in range(1, (last or log.last) + 1)]


def appended(log, prev, entries):
    """A follower's log, a list of terms, after AppendEntries: only a conflict deletes (§5.3)."""
    log = list(log)
    for at, term in enumerate(entries, prev):
        if at < len(log) and log[at] != term:
            del log[at:]
        if at == len(log):
            log.append(term)
    return log


@pytest.mark.parametrize("seed", range(30))
def test_a_log_is_never_wrong_about_its_node(seed):
    """From segments of logs, of which some are missed, we never conclude a wrong term."""
    rng = Rng(seed)
    node, known, leader, term = [], None, [], 0
    for _ in range(60):
        if rng.one_in(6) or not term:
            term += 1 + rng.below(2)
            leader = node[: rng.below(len(node) + 1)] if rng.one_in(2) else list(node)
        leader += [term] * rng.below(4)
        prev = rng.below(min(len(leader), len(node)) + 1)
        while prev and node[prev - 1] != leader[prev - 1]:
            prev -= 1
        segment = leader[prev : prev + rng.below(5)]
        node = appended(node, prev, segment)
        if rng.one_in(4):
            continue  # nobody heard it
        received = ObservedLog.segment(prev, leader[prev - 1] if prev else 0, segment)
        known = received if known is None else known.with_segment(received)
        for index in range(max(1, prev), prev + len(segment) + 1):
            assert known.term_at(index) == node[index - 1]
        if rng.one_in(3):
            known = known.ending(len(node), node[-1] if node else 0)
            assert known.last == len(node)
            assert all(known.term_at(at) in (None, term) for at, term in enumerate(node, 1))


def test_a_gap_within_a_term_is_filled():
    log = ObservedLog.segment(3, 1, [1, 2]).with_segment(ObservedLog.segment(9, 2))
    assert terms(log) == [None, None, 1, 1, 2, 2, 2, 2, 2]
    assert (
        log.with_segment(ObservedLog.segment(12, 3)).first == 12
    )  # the entries between may be of term 2 or 3


def test_a_conflict_deletes_what_follows_and_nothing_else_does():
    log = ObservedLog.segment(0, 0, [1, 1, 1, 2, 2])
    assert terms(log.with_segment(ObservedLog.segment(1, 1, [1]))) == [1, 1, 1, 2, 2]
    assert terms(log.with_segment(ObservedLog.segment(3, 1, [3]))) == [1, 1, 1, 3]
    assert terms(log.ending(2, 1)) == [1, 1]
    assert log.up_to(9) is log and ObservedLog.segment(4, 2).up_to(3) is None


def test_an_impossible_log_is_rejected():
    for runs, last in (([], 3), ([(4, 1), (2, 2)], 5), ([(4, 1)], 3)):
        with pytest.raises(ValueError):
            ObservedLog(runs, last)


def test_figure_6_from_frames():
    """Followers have what they acknowledge. An old leader has an entry that no other node has."""
    air = FrameSource()
    air.append(1, 1, 0, 0, [(1, 0, b""), (1, 1, b"a"), (1, 1, b"b")])
    air.says(2, ACK, 1, flags=SUCCESS, index=3)
    air.says(3, ACK, 1, flags=SUCCESS, index=2)
    air.append(1, 1, 3, 1, [(1, 1, b"lost")])
    air.append(2, 2, 3, 1, [(2, 0, b"")], commit=3)
    air.says(3, ACK, 2, flags=SUCCESS, index=4)
    nodes = air.model.nodes
    assert [terms(nodes[n].log, 4) for n in (1, 2, 3)] == [[1] * 4, [1, 1, 1, 2], [1, 1, 1, 2]]
    assert air.model.holders(4, 2) == [3]  # the leader states its own flash in its next frame
    assert air.model.entry(4, 2) == (0, b"") and air.model.entry(4, 1) == (1, b"lost")
    air.append(2, 2, 4, 2, commit=4)
    assert air.model.is_committed(4, 2) and not air.model.is_committed(4, 1)
    assert air.model.is_overruled(4, 1) and not air.model.is_overruled(5, 1)
    air.says(1, ACK, 2, flags=SUCCESS, index=4)
    assert terms(nodes[1].log) == [1, 1, 1, 2]


def test_a_node_states_its_last_entry():
    air = FrameSource()
    air.says(2, VOTE_REQUEST, 5, last_index=9, last_term=4)
    assert air.model.nodes[2].log == ObservedLog([(9, 4)], 9)
    air.says(2, STATUS, 5, role=FOLLOWER, last_index=7, last_term=3)
    assert air.model.nodes[2].log == ObservedLog([(7, 3)], 7)
