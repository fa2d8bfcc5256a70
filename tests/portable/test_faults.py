"""A client can inject faults. They do what they should, and end by themselves."""

from raftnow.firmware.admin import BAD_ADMIN_REQUEST, NO_FAULTS
from raftnow.firmware.faults import DEAFEN, HEAL, MUTE, PAUSE, REBOOT, STEP_DOWN, TIME_OUT, body
from raftnow.raft.message import ACCEPTED, FAULT, LEADER, NO_LEADER, POLL, RESULT, STATUS
from tests.portable.network import raises
from tests.portable.testbed import Testbed


class FaultyTestbed(Testbed):
    """A Testbed whose nodes accept faults from the client."""

    def __init__(self):
        super().__init__(step_ms=1, faults=True)
        self.boot(1, 2, 3)
        self.run(800)
        for me in self.nodes:
            self.introduce(me)

    def inject(self, dst, what, amount=0, lasts_s=2, members=()):
        """Inject a fault at node `dst`; returns the code of the result."""
        self.client_sends(FAULT, dst, self.now_ms, body(amount, lasts_s, members), operation=what)
        self.run(3)
        return self.client_receives(RESULT)[-1].code


def sent(testbed, me, ms):
    """How many frames node `me` sends within `ms`."""
    testbed.frames = []
    testbed.run(ms)
    return len([number for number, _ in testbed.frames if number == me])


def test_a_mute_leader_is_replaced_and_later_sends_again():
    testbed = FaultyTestbed()
    old = testbed.leader().number
    assert testbed.inject(old, MUTE, 100) == ACCEPTED
    assert sent(testbed, old, 1700) == 0
    raft = testbed[old].raft
    assert raft.role != LEADER and testbed.leader().number != old
    assert raft.leader == testbed.leader().number
    assert sent(testbed, old, 1500) > 0


def test_a_client_can_heal_a_mute_and_deaf_node():
    testbed = FaultyTestbed()
    me = testbed.leader().number
    assert testbed.inject(me, MUTE, 100, 600) == ACCEPTED
    assert testbed.inject(me, DEAFEN, 100, 600) == ACCEPTED
    testbed.client_sends(POLL, me, 5)
    testbed.run(5)
    assert not testbed.client_receives(STATUS)
    assert testbed.inject(me, HEAL) == ACCEPTED
    testbed.client_sends(POLL, me, 5)
    testbed.run(5)
    assert testbed.client_receives(STATUS)
    usual = sent(testbed, me, 1000)
    assert testbed.inject(me, MUTE, 30, 600) == ACCEPTED
    assert 0 < sent(testbed, me, 1000) < usual, "a part of its frames is lost"


def test_a_node_can_be_deaf_to_some_nodes_only():
    """One direction of one link."""
    testbed = FaultyTestbed()
    leader = testbed.leader().number
    one, other = [me for me in testbed.nodes if me != leader]
    assert testbed.inject(one, DEAFEN, 100, 600, (other,)) == ACCEPTED
    testbed.run(1000)
    assert testbed.leader().number == leader
    before = testbed[one].raft.term
    assert testbed.inject(one, DEAFEN, 100, 600, (leader,)) == ACCEPTED
    testbed.run(600)
    assert testbed[one].raft.leader != leader
    assert testbed[leader].raft.role == LEADER, "the others still follow it"
    assert testbed[one].raft.term == before


def test_the_short_frames_of_strangers_do_not_harm_a_deaf_node():
    testbed = FaultyTestbed()
    me = testbed.leader().number
    assert testbed.inject(me, DEAFEN, 100) == ACCEPTED
    before = testbed[me].driver.codec.drops["short"]
    testbed.deliver_to(me, b"o", b"on", b"on and off")
    assert testbed[me].driver.codec.drops["short"] == before + 3


def test_a_leader_steps_down_and_another_takes_over():
    testbed = FaultyTestbed()
    old = testbed.leader().number
    follower = testbed.other_than()
    assert testbed.inject(follower, STEP_DOWN) == NO_LEADER
    assert testbed.inject(old, STEP_DOWN) == ACCEPTED
    testbed.run(800)
    assert testbed.leader().number != old
    assert testbed.inject(old, TIME_OUT, 5) == ACCEPTED
    assert testbed[old].raft.election_at_ms <= testbed.now_ms + 5, "and may stand again"


def test_a_node_answers_before_it_pauses_or_restarts():
    testbed = FaultyTestbed()
    me = testbed.leader().number
    assert testbed.inject(me, PAUSE, 300) == ACCEPTED
    testbed.run(2)
    assert testbed.done == [(me, 300)]
    assert testbed.inject(me, PAUSE, 60000) == ACCEPTED
    testbed.run(2)
    assert testbed.done[-1] == (me, 10000), "no longer than its watchdog allows"
    testbed.done.clear()
    assert testbed.inject(me, REBOOT) == ACCEPTED
    testbed.run(2)
    assert testbed.done[-1] == (me, "restarts")


def test_a_recorded_fault_does_nothing():
    testbed = FaultyTestbed()
    me = testbed.leader().number
    recorded = testbed.client_sends(FAULT, me, 1, body(100, 1), operation=MUTE)
    testbed.run(1500)
    testbed[me].radio.inbox.append(recorded)
    assert sent(testbed, me, 200) > 0
    assert testbed[me].driver.drops["replay"] == 1


def test_an_invalid_fault_is_rejected():
    testbed = FaultyTestbed()
    me = testbed.leader().number
    assert testbed.inject(me, 99) == BAD_ADMIN_REQUEST
    testbed.client_sends(FAULT, me, 1, b"\1", operation=MUTE)
    testbed.run(3)
    assert [m.code for m in testbed.client_receives(RESULT)] == [BAD_ADMIN_REQUEST]
    for wrong in ((-1, 5), (70000, 5), (1, 0), (1, 601)):
        raises(ValueError, body, *wrong)
    testbed[me].driver.requests._faults = None
    assert testbed.inject(me, MUTE, 100) == NO_FAULTS
    assert sent(testbed, me, 200) > 0
