"""The guards of relaying, also on MicroPython. For topologies, see ../simulated/test_relay.py."""

from raftnow.firmware.frame_types import HELLO, RELAY_REQUEST
from raftnow.raft.wire.framing import COPY, TYPE_AT
from raftnow.raft.wire.message import APPEND, OUT_OF_RANGE, SNAPSHOT, VOTE_REQUEST
from tests.support.portable.network import make_message
from tests.support.portable.testbed import bootstrapped_testbed, running_testbed


def three_in_a_row(**settings):
    """Return (testbed, leader, middle, far). The leader and the far node cannot hear each other."""
    testbed = running_testbed(**settings)
    leader = testbed.leader().number
    far = testbed.follower()
    testbed.cut = {(leader, far), (far, leader)}
    testbed.run(1000)
    return testbed, leader, testbed.follower_except(far), far


def test_far_node_receives_one_copy_of_each_frame_of_the_leader():
    testbed, leader, middle, far = three_in_a_row()
    testbed.frames = []

    testbed.write(7)
    assert testbed[far].raft.applied_index == testbed[leader].raft.applied_index

    testbed.run(250)
    # If the newest frame is an original, run on until its relayed copy has been sent too.
    _, newest = testbed.frames[-1]
    while newest[TYPE_AT] == APPEND:
        testbed.run(1)
        _, newest = testbed.frames[-1]

    # A copy differs from its original only in the type byte.
    copies = [frame[TYPE_AT + 1 :] for frame in testbed.recorded(APPEND + COPY, middle)]
    originals = [frame[TYPE_AT + 1 :] for frame in testbed.recorded(APPEND, leader)]
    assert copies[-5:] == originals[-5:]
    assert testbed[leader].driver.transport.airtime.copies == 1


def test_vote_requests_are_not_relayed():
    testbed, _, middle, far = three_in_a_row()

    testbed[far].for_update().set_election_timer(0)
    testbed.run(20)

    assert testbed.recorded(VOTE_REQUEST, far)
    assert VOTE_REQUEST + COPY not in testbed.kinds(middle)


def test_snapshot_ends_the_relaying_of_votes_as_a_heartbeat_does():
    testbed, leader, middle, _ = three_in_a_row()
    relay = testbed[middle].driver.transport.relay
    # Call `wants_request` only for its side effect: the middle node records the start of an
    # election. Four seconds later, that election counts as stuck.
    relay._election.wants_request(testbed[middle].raft.now_ms)
    later_ms = testbed[middle].raft.now_ms + 4000

    assert relay._election.is_stuck(later_ms)

    relay.on_frame(make_message(SNAPSHOT, leader), 0, later_ms)
    assert not relay._election.is_stuck(later_ms)


def test_replayed_requests_neither_prolong_nor_restart_relaying():
    testbed, _, middle, far = three_in_a_row()
    request = testbed.recorded(RELAY_REQUEST, far)[-1]
    testbed[far].off()

    # Replay the request for 3.3 s, by which time the original has expired. Then replay it once
    # more.
    replays = [request] * 33
    testbed.deliver_to(middle, *replays, ms=100)
    testbed.frames = []
    testbed.deliver_to(middle, request, ms=200)

    assert max(testbed.kinds(middle)) < COPY, "the node sends no copies"
    assert not testbed[middle].driver.transport.airtime.copies


def test_forged_headers_do_not_put_a_majority_in_range():
    """Only `middle` is in range of `far`. Forged frames claim to come from the other three."""
    testbed = bootstrapped_testbed(5)
    far = testbed.follower()
    middle = testbed.follower_except(far)
    others = [number for number in testbed.nodes if number not in (middle, far)]
    # Each forgery is a real Hello whose tag, the last 8 bytes, has been zeroed.
    forged = [testbed.recorded(HELLO, number)[-1][:-8] + bytes(8) for number in others]
    testbed.cut = set([(far, number) for number in others] + [(number, far) for number in others])

    testbed.deliver_to(far, *(forged * 50))

    assert testbed[far].driver.transport.relay.census.ack_flags == OUT_OF_RANGE


def test_no_relay_is_requested_if_relaying_is_disabled():
    testbed, _, _, _ = three_in_a_row(relay=False)
    assert RELAY_REQUEST not in testbed.kinds()
