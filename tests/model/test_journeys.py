"""The order in which the topology view animates the marks, which stand for frames."""

from itertools import pairwise
from random import Random

from raftnow.host_ui.model.events import Mark
from raftnow.host_ui.model.journeys import DELAY_MAX_MS, HOP_MS, Journeys
from raftnow.raft.message import ACK, APPEND, FORWARD, RESULT


def test_mark_departs_only_after_earlier_marks_have_reached_its_sender():
    journeys = Journeys()
    # A hop is (frame type, sender, addressee).
    hops = [(FORWARD, 2, 1), (APPEND, 1, None), (ACK, 2, 1), (ACK, 3, 1), (RESULT, 2, 200)]
    delays = [journeys.schedule(Mark(0, *hop, seq=0, term=1, is_notable=True)) for hop in hops]

    # A mark is a frame as the viewer animates it. The APPEND waits for the FORWARD, and both ACKs
    # wait for the APPEND. The RESULT, which goes to client 200, waits for the ACKs.
    assert delays == [0, HOP_MS, 2 * HOP_MS, 2 * HOP_MS, 3 * HOP_MS]


def test_busy_cluster_neither_crowds_a_link_nor_lets_the_view_fall_behind():
    random = Random()
    journeys = Journeys()
    departures = {}

    for at_ms in range(0, 60_000, 20):
        follower = random.randint(2, 5)
        hop = random.choice([(FORWARD, follower, 1), (APPEND, 1, None), (ACK, follower, 1)])
        delay_ms = journeys.schedule(Mark(at_ms, *hop, seq=0, term=1, is_notable=True))
        # A delay of None means that the frame is not shown.
        if delay_ms is not None:
            assert 0 <= delay_ms <= DELAY_MAX_MS
            departures.setdefault(hop, []).append(at_ms + delay_ms)

    assert len(departures) == 9, "the APPEND, and a FORWARD and an ACK from each of four followers"
    # Frames of the same type on the same link depart at least HOP_MS apart.
    for times in departures.values():
        assert min(later - earlier for earlier, later in pairwise(times)) >= HOP_MS
