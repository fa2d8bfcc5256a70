"""Nodes that differ: their names, `vote = false`, and who is online."""

import raftnow
from raftnow.firmware.api.backend import Backend
from raftnow.firmware.config import ConfigError
from raftnow.firmware.frame_types import ADMIN_REQUEST, HELLO, JOINED, LOST
from raftnow.firmware.node import admin
from raftnow.firmware.store.encoding import NAME_MAX_BYTES
from raftnow.raft import membership
from raftnow.raft.wire.message import LEARNER, MEMBER_TIMERS, RESULT, VOTER
from tests.rigs.portable.rng import Rng
from tests.support.portable import testbed as testbeds
from tests.support.portable.network import make_message, raises

# The documentation promises that `Node.online` shows a change within ONLINE_BOUND_MS.
ONLINE_BOUND_MS = 4000
NAMES = {1: "shed", 2: "K\u00fcche", 4: "x" * NAME_MAX_BYTES}


def start_five_nodes(node_settings, **settings):
    """Return a running testbed with the voters 1 to 3 and the learners 4 and 5.

    `node_settings` is {node id: the settings that only this node has}.
    """
    testbed = testbeds.Testbed(3, step_ms=10, **settings)
    for node_id in (4, 5):
        testbed.nodes[node_id] = testbeds.DriverNode(testbed, node_id, node_id, [])
    for node_id in node_settings:
        testbed[node_id].configure(**node_settings[node_id])
    testbed.start_all(ms=3000)
    assert len(testbed.members()) == 5
    return testbed


def start_named_nodes():
    return start_five_nodes({node_id: {"name": name} for node_id, name in NAMES.items()})


def cluster_of(node):
    return raftnow.Cluster(Backend(node.driver.replica))


def names_known_to(node):
    return [member.name for member in cluster_of(node).nodes]


def name_at(node, member_id):
    """Return the name by which `node` knows the member `member_id`."""
    return names_known_to(node)[member_id - 1]


def test_own_name_is_known_without_a_quorum():
    testbed = testbeds.Testbed(3)
    testbed[1].configure(name="shed")

    testbed.boot(1, 2)

    assert [cluster_of(node).node.name for node in testbed.powered_nodes()] == ["shed", "node2"]


def test_all_nodes_know_all_names_also_after_a_restart_and_a_renaming():
    testbed = start_named_nodes()
    expected = [NAMES.get(node_id, "node%d" % node_id) for node_id in range(1, 6)]
    assert [names_known_to(node) for node in testbed.powered_nodes()] == 5 * [expected]

    testbed[4].configure(name="porch")
    testbed.boot(4)
    testbed.run(1000)
    expected[3] = "porch"  # the name of node 4
    assert [names_known_to(node) for node in testbed.powered_nodes()] == 5 * [expected]


def test_name_whose_hello_was_lost_is_requested():
    testbed = start_named_nodes()
    testbed.drop = lambda message, to: message.type == HELLO and (message.src, to) == (4, 5)

    testbed.boot(5)
    testbed.run(6000)
    testbed.drop = None
    # Node 5 has missed the real name, so it shows the default.
    assert name_at(testbed[5], member_id=4) == "node4"

    testbed.run(2000)
    assert name_at(testbed[5], member_id=4) == NAMES[4]


def test_board_with_a_duplicate_id_does_not_rename_the_node():
    testbed = start_named_nodes()

    # A new board is LOST. A retired one is JOINED, with an earlier incarnation.
    for state in (LOST, JOINED):
        # In a Hello, the byte 0xFF precedes the sender's name.
        hello = make_message(HELLO, src=1, incarnation=0, state=state, chip_id=7, data=b"\xffother")
        testbed[5].driver.joining.on_hello(hello)

        assert name_at(testbed[5], member_id=1) == "shed"


def test_bad_names_are_rejected():
    testbed = testbeds.Testbed(1)

    # A name has at most 16 bytes of UTF-8. "7" and "node2" could be taken for other nodes.
    for name in ("", "x" * 17, "\u00fc" * 9, "a/b", "a,b", "a\n", " a", "7", "node2", 5, None):
        error = raises(ConfigError, lambda name=name: testbed[1].configure(name=name))
        assert "node 1 cannot have the name" in str(error)

    # These names are valid, so they raise nothing.
    for name in ("node1", "node", "living room", "bed-2_b"):
        testbed[1].configure(name=name)


def test_node_with_vote_false_never_becomes_a_voter():
    """Node 4 sleeps and wakes, leaders change, and each leader is often asked to promote it."""
    for seed in range(2):
        random = Rng(seed + 1)
        testbed = start_five_nodes({4: {"vote": False}}, **testbeds.QUICK)
        rejections = 0

        for _ in range(25):
            leader = testbed.leader()
            # Either restart the leader, or toggle the power of node 4.
            if random.below(2) and leader is not None:
                leader.boot()
            elif testbed[4].driver:  # A node has a driver only while it is on.
                testbed[4].off()
            else:
                testbed[4].boot()

            for _ in range(2 + random.below(8)):
                testbed.run(100)
                if testbed.leader() is None:
                    continue
                try:
                    membership.change_role(testbed.leader().for_update(), 4, VOTER)
                except membership.MayNotVote:
                    rejections += 1
                except membership.ChangePending:
                    # The leader cannot change the membership yet. This is not counted.
                    pass
                for powered in testbed.powered_nodes():
                    _, role, _ = powered.raft.configuration.find(4)
                    assert role != VOTER

        assert rejections > 25, "too few promotions were tried"


def test_learner_with_vote_false_does_not_replace_a_dead_voter():
    testbed = start_five_nodes({4: {"vote": False}, 5: {"vote": False}}, **testbeds.QUICK)

    testbed[testbed.follower_except(4, 5)].off()
    testbed.run(testbeds.QUICK["replace_ms"] + 1000)

    roles = [testbed.role_of(node_id) for node_id in sorted(testbed.members())]
    assert roles == 3 * [VOTER] + 2 * [LEARNER]


def test_request_to_promote_a_node_with_vote_false_gets_its_own_error():
    testbed = start_five_nodes({4: {"vote": False}})
    leader = testbed.leader().number
    testbed.introduce(leader)

    testbed.client_sends(
        ADMIN_REQUEST, leader, request=1, operation=admin.ADMIN_PROMOTE, argument=4
    )
    testbed.run(20)

    assert [result.code for result in testbed.client_receives(RESULT)] == [admin.MAY_NOT_VOTE]


def test_voter_or_leader_whose_setting_changes_to_vote_false_is_replaced():
    for is_leader in (False, True):
        testbed = start_five_nodes({5: {"vote": False}}, **testbeds.QUICK)
        node_id = testbed.leader().number if is_leader else testbed.follower_except(4, 5)

        testbed[node_id].raft.renounce_vote()
        testbed.run(2000)

        # Node 4 has taken over the vote, because it is the only learner that may vote.
        voters = [member for member, (_, role) in testbed.members().items() if role == VOTER]
        assert sorted(voters) == [member for member in (1, 2, 3, 4) if member != node_id]
        assert testbed.leader().number in voters


def test_voter_that_the_others_cannot_spare_hands_its_vote_to_a_learner():
    """In the first case the leader is the only voter. In the second, another voter is dead."""
    for is_alone in (True, False):
        testbed = start_five_nodes({5: {"vote": False}}, promote_ms=500)
        leader = testbed.leader().number

        if is_alone:
            # Both followers give up their votes. Node 4 is off, so it cannot replace them as a
            # voter.
            testbed[4].off()
            for node_id in {1, 2, 3} - {leader}:
                testbed[node_id].raft.renounce_vote()
            testbed.run(1500)
            testbed[4].boot()
        else:
            testbed[testbed.follower_except(4, 5)].off()
        testbed.run(1000)
        testbed[leader].raft.renounce_vote()
        testbed.run(2000)

        assert testbed.role_of(leader) == LEARNER
        assert testbed.role_of(4) == VOTER


def online_ids_seen_by(node):
    return [member.id for member in cluster_of(node).nodes if member.online]


def test_online_is_right_on_all_nodes_within_its_bound_and_stays_right():
    """Random nodes die and return, including leaders, and at times the quorum is lost."""
    random = Rng(3)
    testbed = start_five_nodes({})
    cases = set()

    for _ in range(14):
        leader = testbed.leader()
        # Choose the leader one time in three, and otherwise any node.
        node = leader
        if random.below(3) or leader is None:
            node = testbed[1 + random.below(5)]
        is_off = node.driver is None
        cases.add((node is leader, is_off, leader is None))
        if is_off:
            node.boot()
        else:
            node.off()
        testbed.run(ONLINE_BOUND_MS)
        alive = sorted([observer.number for observer in testbed.powered_nodes()])
        living_voters = [number for number in alive if number in (1, 2, 3)]
        has_quorum = len(living_voters) >= 2

        # Without a quorum, a node sees only itself as online.
        for _ in range(4):
            for observer in testbed.powered_nodes():
                assert online_ids_seen_by(observer) == (alive if has_quorum else [observer.number])
            testbed.run(300)

    # Each case is (the node was the leader, the node was off, there was no leader).
    leader_dies = (True, False, False)
    returns_to_a_leader = (False, True, False)
    returns_without_a_leader = (False, True, True)
    assert {leader_dies, returns_to_a_leader, returns_without_a_leader} <= cases


def test_returned_node_is_online_within_the_bound_although_no_timer_runs():
    testbed = testbeds.bootstrapped_testbed()
    gone = testbed.follower()
    observer = testbed[testbed.follower_except(gone)]

    testbed[gone].off()
    testbed.run(ONLINE_BOUND_MS)
    assert gone not in online_ids_seen_by(observer)

    testbed.boot(gone)
    testbed.run(ONLINE_BOUND_MS)
    assert gone in online_ids_seen_by(observer)


def test_returned_node_is_online_even_if_the_report_of_that_is_lost():
    testbed = start_five_nodes({})

    testbed[5].off()
    testbed.run(ONLINE_BOUND_MS)
    testbed.drop = lambda message, to: message.type == MEMBER_TIMERS
    testbed.boot(5)
    testbed.run(ONLINE_BOUND_MS)
    assert 5 not in online_ids_seen_by(testbed[4])

    # Node 4 relies on the last report that it received, which lists node 5 as offline. Wait until
    # that report has expired.
    testbed.run(9000)
    assert 5 in online_ids_seen_by(testbed[4])


def test_promotion_before_the_first_ack_is_to_be_retried():
    raft = testbeds.bootstrapped_testbed().leader().raft
    # Add node 4 as a learner. No such node is running, so it never acks.
    membership.change(raft, member=4, incarnation=1, role=LEARNER, chip_id=4)
    raft.commit(raft.log.last_index)

    raises(membership.ChangePending, membership.change_role, raft, 4, VOTER)
