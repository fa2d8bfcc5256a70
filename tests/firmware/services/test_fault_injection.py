"""Fault injection: each fault has the intended effect, and expires by itself."""

from raftnow.firmware.frame_types import FAULT
from raftnow.firmware.node.admin import BAD_ADMIN_REQUEST, NO_HEAP
from raftnow.firmware.services.fault_injection import (
    DEAFEN,
    HEAL,
    MUTE,
    PAUSE,
    REBOOT,
    STEP_DOWN,
    TIME_OUT,
    body,
)
from raftnow.raft.wire.message import ACCEPTED, LEADER, NO_LEADER, RESULT
from tests.support.portable.network import raises
from tests.support.portable.testbed import Testbed


class FaultyTestbed(Testbed):
    """A Testbed whose client injects faults."""

    def __init__(self):
        super().__init__(step_ms=1)
        self.start_all(ms=800)
        for node_id in self.nodes:
            self.introduce(node_id)

    def inject(self, dst, fault, amount=0, lasts_s=2, members=()):
        """Inject a fault at node `dst`, and return the result code."""
        data = body(amount, lasts_s, members)
        # The current time serves as a unique request number.
        self.client_sends(FAULT, dst, request=self.now_ms, data=data, operation=fault)
        self.run(3)
        return self.client_receives(RESULT)[-1].code


def count_frames(testbed, node_id, ms):
    """Run for `ms`, and return the number of frames that `node_id` sent."""
    testbed.frames = []
    testbed.run(ms)
    return len([number for number, _ in testbed.frames if number == node_id])


def test_a_mute_leader_is_replaced_and_later_sends_again():
    testbed = FaultyTestbed()
    old_leader = testbed.leader().number

    # The fault drops 100 % of the node's frames for two seconds.
    assert testbed.inject(old_leader, MUTE, amount=100) == ACCEPTED
    assert count_frames(testbed, old_leader, ms=1700) == 0
    raft = testbed[old_leader].raft
    assert raft.role != LEADER
    assert testbed.leader().number != old_leader
    assert raft.leader == testbed.leader().number
    assert count_frames(testbed, old_leader, ms=1500) > 0


def test_a_client_can_heal_a_mute_and_deaf_node():
    testbed = FaultyTestbed()
    node_id = testbed.leader().number
    assert testbed.inject(node_id, MUTE, amount=100, lasts_s=600) == ACCEPTED
    assert testbed.inject(node_id, DEAFEN, amount=100, lasts_s=600) == ACCEPTED
    assert not testbed.poll(node_id, request=5)
    assert testbed.inject(node_id, HEAL) == ACCEPTED
    assert testbed.poll(node_id, request=5)

    # The percentage is compared with a random number, which is fixed here.
    draw = testbed[node_id].random_below(100)
    assert testbed.inject(node_id, MUTE, amount=draw, lasts_s=600) == ACCEPTED
    assert count_frames(testbed, node_id, ms=500) > 0
    assert testbed.inject(node_id, MUTE, amount=draw + 1, lasts_s=600) == ACCEPTED
    assert count_frames(testbed, node_id, ms=500) == 0


def test_a_node_can_be_deaf_to_some_nodes_only():
    """The fault affects one direction of one link."""
    testbed = FaultyTestbed()
    leader = testbed.leader().number
    deaf, other = [node_id for node_id in testbed.nodes if node_id != leader]
    # Not hearing the other follower changes nothing.
    assert testbed.inject(deaf, DEAFEN, amount=100, lasts_s=600, members=(other,)) == ACCEPTED

    testbed.run(1000)
    assert testbed.leader().number == leader

    # A node that cannot hear the leader stops following it, but disturbs nobody else.
    term_before = testbed[deaf].raft.term
    assert testbed.inject(deaf, DEAFEN, amount=100, lasts_s=600, members=(leader,)) == ACCEPTED

    testbed.run(600)
    assert testbed[deaf].raft.leader != leader
    assert testbed[leader].raft.role == LEADER, "the others still follow it"
    assert testbed[deaf].raft.term == term_before


def test_short_foreign_frames_do_not_harm_a_deaf_node():
    testbed = FaultyTestbed()
    node_id = testbed.leader().number
    assert testbed.inject(node_id, DEAFEN, amount=100) == ACCEPTED

    before = testbed[node_id].driver.transport.codec.drops["short"]
    testbed.deliver_to(node_id, b"o", b"on", b"on and off")
    assert testbed[node_id].driver.transport.codec.drops["short"] == before + 3


def test_step_down_fault_causes_a_leader_change():
    testbed = FaultyTestbed()
    old_leader = testbed.leader().number
    follower = testbed.follower()
    # Only the leader accepts this fault.
    assert testbed.inject(follower, STEP_DOWN) == NO_LEADER
    assert testbed.inject(old_leader, STEP_DOWN) == ACCEPTED

    testbed.run(800)
    assert testbed.leader().number != old_leader

    # This fault makes the old leader's election timer expire in 5 ms.
    assert testbed.inject(old_leader, TIME_OUT, amount=5) == ACCEPTED
    assert testbed[old_leader].raft.election.due_ms <= testbed.now_ms + 5, (
        "the node may campaign again"
    )


def test_a_node_answers_before_it_pauses_or_restarts():
    testbed = FaultyTestbed()
    node_id = testbed.leader().number
    # ACCEPTED is the node's answer. The testbed records the pause or restart that follows.
    assert testbed.inject(node_id, PAUSE, amount=300) == ACCEPTED

    testbed.run(2)
    assert testbed.interruptions == [(node_id, 300)]
    assert testbed.inject(node_id, PAUSE, amount=60000) == ACCEPTED

    testbed.run(2)
    assert testbed.interruptions[-1] == (node_id, 10000), "the watchdog limits the pause"

    testbed.interruptions.clear()
    assert testbed.inject(node_id, REBOOT) == ACCEPTED

    testbed.run(2)
    assert testbed.interruptions[-1] == (node_id, "requested by a client")


def test_replayed_fault_is_ignored():
    testbed = FaultyTestbed()
    node_id = testbed.leader().number
    one_second_of_silence = body(amount=100, lasts_s=1)
    recorded = testbed.client_sends(
        FAULT, node_id, request=1, data=one_second_of_silence, operation=MUTE
    )
    # Let the fault run out. If the replay were accepted, the node would go silent again.
    testbed.run(1500)

    testbed[node_id].radio.inbox.append(recorded)

    assert count_frames(testbed, node_id, ms=200) > 0
    assert testbed[node_id].driver.transport.drops["replay"] == 1


def test_an_invalid_fault_is_rejected():
    testbed = FaultyTestbed()
    node_id = testbed.leader().number
    unknown_fault = 99
    assert testbed.inject(node_id, unknown_fault) == BAD_ADMIN_REQUEST

    # This body is truncated.
    testbed.client_sends(FAULT, node_id, request=1, data=b"\1", operation=MUTE)
    testbed.run(3)
    assert [m.code for m in testbed.client_receives(RESULT)] == [BAD_ADMIN_REQUEST]

    # `body` itself rejects an amount or a duration that is out of range.
    for amount, lasts_s in ((-1, 5), (70000, 5), (1, 0), (1, 601)):
        raises(ValueError, body, amount, lasts_s)


def test_injector_is_loaded_by_the_first_fault_and_not_by_healing():
    testbed = FaultyTestbed()
    node = testbed.leader()
    transport = node.driver.transport

    assert testbed.inject(node.number, HEAL) == ACCEPTED
    assert transport.radio is node.radio

    assert testbed.inject(node.number, MUTE, amount=100) == ACCEPTED
    assert transport.radio is not node.radio
    assert transport.relay.repeater.radio is transport.radio, "relayed frames are muted too"


def test_node_without_enough_heap_declines_a_fault():
    testbed = FaultyTestbed()
    node = testbed.leader()

    node.heap = (3000, 3000)
    assert testbed.inject(node.number, MUTE, amount=100) == NO_HEAP
    assert count_frames(testbed, node.number, ms=200) > 0

    # Only the present measurement counts, not the lowest one.
    node.heap = (5000, 3000)
    assert testbed.inject(node.number, MUTE, amount=100) == ACCEPTED

    # A node that has loaded the injector can always be healed.
    node.heap = (0, 0)
    assert testbed.inject(node.number, HEAL) == ACCEPTED
    assert count_frames(testbed, node.number, ms=200) > 0
