"""The Raft log: indexes start at 1, terms never decrease, and up-to-date is as in §5.4.1."""

from raftnow.raft.state.log import Log
from raftnow.raft.wire.message import COMMAND


def log_of(*terms):
    log = Log()
    for term in terms:
        log.append((term, COMMAND, b""))
    return log


def test_index_0_has_term_0():
    log = log_of()

    assert log.last_index == 0
    assert log.last_term == 0
    assert log.term_at(0) == 0
    assert log.term_at(1) is None


def test_up_to_date_compares_last_term_then_length():
    """`is_up_to_date` returns True if the other node's log is at least as up to date as `log`."""
    log = log_of(1, 1, 2)

    assert log.is_up_to_date(last_index=3, last_term=2)
    assert log.is_up_to_date(last_index=4, last_term=2)
    assert log.is_up_to_date(last_index=1, last_term=3)
    assert not log.is_up_to_date(last_index=2, last_term=2)
    assert not log.is_up_to_date(last_index=99, last_term=1), "longer, but of an older term"


def test_find_conflict_by_term_returns_last_index_that_may_match():
    log = log_of(1, 1, 2, 2, 5, 5)

    # The search goes back from `index`, and stops at the first entry whose term is at most `term`.
    assert log.find_conflict_by_term(index=6, term=5) == 6
    assert log.find_conflict_by_term(index=6, term=4) == 4
    assert log.find_conflict_by_term(index=9, term=1) == 2
    assert log.find_conflict_by_term(index=3, term=0) == 0


def test_truncation_lowers_the_durable_index():
    log = log_of(1, 1, 2, 2)
    log.saved()

    log.truncate(3)
    assert (log.last_index, log.durable_index) == (2, 2)

    # Truncating at the same index again changes nothing.
    log.truncate(3)
    assert (log.last_index, log.durable_index) == (2, 2)
