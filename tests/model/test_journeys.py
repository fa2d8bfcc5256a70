"""The order in which the marks of a write or an election travel."""

from itertools import pairwise
from random import Random

from raftnow.host_ui.model.events import Mark
from raftnow.host_ui.model.journeys import DELAY_MAX_MS, HOP_MS, Journeys
from raftnow.raft.message import ACK, APPEND, FORWARD, RESULT


def test_mark_waits_for_those_that_travel_to_its_sender():
    journeys = Journeys()
    ways = [(FORWARD, 2, 1), (APPEND, 1, None), (ACK, 2, 1), (ACK, 3, 1), (RESULT, 2, 200)]
    delays = [journeys.schedule(Mark(0, *way, 0, 1, True)) for way in ways]

    assert delays == [0, HOP_MS, 2 * HOP_MS, 2 * HOP_MS, 3 * HOP_MS]


def test_busy_cluster_neither_crowds_a_link_nor_lets_the_view_fall_behind():
    random = Random()
    journeys = Journeys()
    departures = {}

    for at_ms in range(0, 60_000, 20):
        follower = random.randint(2, 5)
        way = random.choice([(FORWARD, follower, 1), (APPEND, 1, None), (ACK, follower, 1)])
        delay_ms = journeys.schedule(Mark(at_ms, *way, 0, 1, True))
        if delay_ms is not None:
            assert 0 <= delay_ms <= DELAY_MAX_MS
            departures.setdefault(way, []).append(at_ms + delay_ms)

    assert len(departures) == 9
    for times in departures.values():
        assert min(later - earlier for earlier, later in pairwise(times)) >= HOP_MS
