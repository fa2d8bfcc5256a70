"""Logs inferred from frames, checked against the real logs of nodes that follow §5.3."""

import pytest

from raftnow.client.observer.state.logs import ObservedLog
from raftnow.firmware.frame_types import STATUS
from raftnow.raft.wire.message import ACK, FOLLOWER, SUCCESS, VOTE_REQUEST
from tests.client.observer.frame_source import FrameSource
from tests.rigs.portable.rng import Rng


def terms(log, last=None):
    """Return the term of each entry from index 1 to `last` or the log's end; None if unknown."""
    return [log.term_at(index) for index in range(1, (last or log.last) + 1)]


def apply_append_entries(log, prev, entries):
    """Return `log` (a list of terms) with `entries` added. Only a conflict truncates it (§5.3)."""
    log = list(log)
    for at, term in enumerate(entries, prev):
        if at < len(log) and log[at] != term:
            del log[at:]
        if at == len(log):
            log.append(term)
    return log


@pytest.mark.parametrize("seed", range(30))
def test_observed_log_never_contradicts_the_real_log(seed):
    """Even when some segments are missed, no wrong term is inferred.

    `real_log` is a follower's log, and `observed` is what an observer of the frames infers about
    it. `real_log` and `leader_log` are lists of terms, with log index 1 at list position 0.
    """
    rng = Rng(seed)
    real_log = []
    observed = None
    leader_log = []
    term = 0

    for _ in range(60):
        # A new leader takes over in the first round, and sometimes later. It starts with
        # `real_log`, or with a prefix of it.
        if rng.one_in(6) or term == 0:
            term += 1 + rng.below(2)
            kept = rng.below(len(real_log) + 1) if rng.one_in(2) else len(real_log)
            leader_log = real_log[:kept]
        leader_log += [term] * rng.below(4)

        # The leader sends a segment that begins where the two logs still match.
        prev = rng.below(min(len(leader_log), len(real_log)) + 1)
        while prev and real_log[prev - 1] != leader_log[prev - 1]:
            prev -= 1
        segment = leader_log[prev : prev + rng.below(5)]
        real_log = apply_append_entries(real_log, prev, segment)

        if rng.one_in(4):
            # The observer misses this frame.
            continue
        prev_term = leader_log[prev - 1] if prev else 0
        received = ObservedLog.segment(prev, prev_term, segment)
        observed = received if observed is None else observed.with_segment(received)
        # The frame reveals the terms of its own entries, and of the entry before them.
        for index in range(max(1, prev), prev + len(segment) + 1):
            assert observed.term_at(index) == real_log[index - 1]

        # Sometimes the node also reports its last entry.
        if rng.one_in(3):
            observed = observed.with_last_entry(len(real_log), real_log[-1] if real_log else 0)
            assert observed.last == len(real_log)
            assert all(observed.term_at(at) in (None, term) for at, term in enumerate(real_log, 1))


def test_a_gap_within_a_term_is_filled():
    """The arguments of `segment` are an index, its term, and the terms of the next entries."""
    log = ObservedLog.segment(3, 1, [1, 2]).with_segment(ObservedLog.segment(9, 2))

    assert terms(log) == [None, None, 1, 1, 2, 2, 2, 2, 2]
    # The log ends at index 9 in term 2, and this segment starts at index 12 in term 3. The terms
    # in the gap are unknown, so only the segment is kept.
    assert log.with_segment(ObservedLog.segment(12, 3)).first == 12


def test_only_a_conflict_truncates_the_log():
    """The arguments of `segment` are an index, its term, and the terms of the next entries."""
    log = ObservedLog.segment(0, 0, [1, 1, 1, 2, 2])

    assert terms(log.with_segment(ObservedLog.segment(1, 1, [1]))) == [1, 1, 1, 2, 2]
    assert terms(log.with_segment(ObservedLog.segment(3, 1, [3]))) == [1, 1, 1, 3]


def test_log_can_be_cut_at_an_index():
    log = ObservedLog.segment(0, 0, [1, 1, 1, 2, 2])

    assert terms(log.with_last_entry(2, 1)) == [1, 1]
    assert log.up_to(9) is log, "the log ends before index 9"
    assert ObservedLog.segment(4, 2).up_to(3) is None, "nothing is known before index 4"


def test_an_impossible_log_is_rejected():
    """A run is (first index, term). Each log has no runs, unsorted runs, or a run past `last`."""
    for runs, last in (([], 3), ([(4, 1), (2, 2)], 5), ([(4, 1)], 3)):
        with pytest.raises(ValueError):
            ObservedLog(runs, last)


def test_logs_of_figure_6_are_inferred_from_frames():
    """An ack shows which entries a follower has. One entry exists only on the old leader."""
    source = FrameSource()
    # An entry is (term, kind, data). Node 1 leads term 1, and nobody acknowledges its fourth entry.
    source.append(1, term=1, entries=[(1, 0, b""), (1, 1, b"a"), (1, 1, b"b")])
    source.says(2, ACK, term=1, flags=SUCCESS, index=3)
    source.says(3, ACK, term=1, flags=SUCCESS, index=2)
    source.append(1, term=1, prev=3, prev_term=1, entries=[(1, 1, b"lost")])
    # Node 2 leads term 2, and puts another entry at index 4.
    source.append(2, term=2, prev=3, prev_term=1, entries=[(2, 0, b"")], commit=3)
    source.says(3, ACK, term=2, flags=SUCCESS, index=4)
    nodes = source.model.nodes
    assert [terms(nodes[n].log, 4) for n in (1, 2, 3)] == [[1] * 4, [1, 1, 1, 2], [1, 1, 1, 2]]
    # `holders(index, term)` lists the nodes that have the entry on flash. The leader is not listed
    # yet, because only its next frame will report its durable index.
    assert source.model.holders(4, 2) == [3]
    assert source.model.entry(4, 2) == (0, b"")
    assert source.model.entry(4, 1) == (1, b"lost")

    # The new entry 4 is committed, which overrules the old entry 4.
    source.append(2, term=2, prev=4, prev_term=2, commit=4)
    assert source.model.is_committed(4, 2)
    assert not source.model.is_committed(4, 1)
    assert source.model.is_overruled(4, 1)
    assert not source.model.is_overruled(5, 1)

    # The old leader's ACK shows that it has replaced its own entry 4.
    source.says(1, ACK, term=2, flags=SUCCESS, index=4)
    assert terms(nodes[1].log) == [1, 1, 1, 2]


def test_reported_last_entry_ends_the_observed_log():
    source = FrameSource()
    source.says(2, VOTE_REQUEST, 5, last_index=9, last_term=4)
    assert source.model.nodes[2].log == ObservedLog([(9, 4)], 9)

    source.says(2, STATUS, 5, role=FOLLOWER, last_index=7, last_term=3)
    assert source.model.nodes[2].log == ObservedLog([(7, 3)], 7)
