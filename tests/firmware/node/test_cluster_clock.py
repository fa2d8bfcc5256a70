"""The cluster clock tracks the leader's clock despite frame delays and crystal drift."""

from raftnow.firmware.node.cluster_clock import ClusterClock, difference

_BEAT_MS = 50
_BASE_TERM = 5
_WRAP_MS = 1 << 30


def feed_heartbeats(delays, drift_ppm=0, begin=1_000_000, leader_ms=777, clock=None):
    """Feed a ClusterClock one heartbeat per item of `delays` (ms).

    When the first heartbeat is sent, the local time is `begin` and the leader's is `leader_ms`.
    Returns (clock, errors). `errors` has one item per heartbeat: the clock's time minus the
    leader's time, in ms.
    """
    clock = clock or ClusterClock()
    errors = []
    for beat, delay in enumerate(delays):
        sent_ms = beat * _BEAT_MS
        arrived_ms = sent_ms + delay
        drift_ms = arrived_ms * drift_ppm // 1_000_000
        now_ms = begin + arrived_ms + drift_ms
        clock.on_heartbeat((leader_ms + sent_ms) % _WRAP_MS, _BASE_TERM, now_ms)
        errors.append(difference(clock.at(now_ms), leader_ms + arrived_ms))
    return clock, errors


def test_least_delayed_heartbeat_sets_the_clock():
    _, errors = feed_heartbeats(delays=[9, 30, 2, 80, 7, 3, 1, 15, 22, 40, 3])

    # The clock lags by the shortest of the recent delays: first by 9 ms, then by 2 ms from the
    # third heartbeat on.
    assert errors[0] == -9
    assert errors[2:6] == [-2] * 4
    assert all(-4 <= error <= 0 for error in errors[2:])


def test_a_clock_that_drifts_is_corrected():
    for drift_ppm in (-200, 200):
        delays = [1 + beat * 7 % 5 for beat in range(20_000)]  # 1 to 5 ms
        _, errors = feed_heartbeats(delays, drift_ppm)
        # The clock lags by at most the longest delay, plus 1 ms of drift. It is never ahead.
        assert all(-6 <= error <= 0 for error in errors), (min(errors), max(errors))


def test_clock_wraps_around_at_2_to_the_30():
    _, errors = feed_heartbeats([0] * 40, leader_ms=_WRAP_MS - 1000)

    assert set(errors) == {0}
    assert difference(5, _WRAP_MS - 5) == 10
    assert difference(_WRAP_MS - 5, 5) == -10


def test_very_different_time_is_adopted_only_from_an_older_base_or_from_the_leader():
    """A clock's base is the term in which its cluster time began. 0 means that it has no base."""
    clock, _ = feed_heartbeats([0], begin=0, leader_ms=100)
    older_base = _BASE_TERM - 1
    newer_base = _BASE_TERM + 1
    # The clock shows 100. A heartbeat alone cannot move it as far as 9000.
    assert not clock.on_heartbeat(9000, newer_base, now_ms=0)

    # Three kinds of Hello are ignored: one without a time base, one with a newer base, and one with
    # the same base that is not from the leader.
    for base_term, is_from_leader in (0, True), (newer_base, True), (_BASE_TERM, False):
        clock.on_hello(9000, base_term, is_from_leader, now_ms=0)
        assert clock.at(0) == 100

    # A Hello with the same time base is adopted if it is from the leader.
    clock.on_hello(9000, _BASE_TERM, is_from_leader=True, now_ms=0)
    assert clock.at(0) == 9000

    # A Hello with an older time base is adopted from any node.
    clock.on_hello(3000, older_base, is_from_leader=False, now_ms=0)
    assert (clock.at(0), clock.base_term) == (3000, older_base)
