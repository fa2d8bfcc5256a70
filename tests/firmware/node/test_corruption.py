"""The corruption check (firmware.node.corruption)."""

from raftnow.firmware.frame_types import POLL
from raftnow.firmware.node import admin
from raftnow.firmware.node.corruption import CorruptionCheck
from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.wire.message import (
    FORWARD,
    LEARNER,
    LINEARIZABLE,
    OPEN_SESSION,
    RESULT,
    SNAPSHOT,
    VOTER,
)
from tests.support.portable.testbed import CLIENT, bootstrapped_testbed


def damage(node, value=-1):
    """Change key 0 in the store of this node only, bypassing the log."""
    node.driver.state_machine.apply(set_command(0, value))


def diverged_nodes(testbed):
    return [node.number for node in testbed.powered_nodes() if node.driver.replica.is_diverged]


def repair(testbed, number):
    """Repair the node, and restart it if it asks for that."""
    testbed[number].driver.replica.find(CorruptionCheck).repair()
    testbed.run(2500)
    has_asked_for_restart = bool(testbed.interruptions)
    if has_asked_for_restart:
        assert testbed.interruptions.pop() == (number, "to repair its store")
        testbed.boot(number)
        testbed.run(3000)


def test_damage_is_found_on_a_follower_and_on_the_leader():
    for is_leader in (False, True):
        testbed = bootstrapped_testbed()
        node = testbed.leader() if is_leader else testbed[testbed.follower()]

        damage(node)
        testbed.run(3000)

        assert diverged_nodes(testbed) == [node.number]
        assert not node.driver.replica.is_current()
        assert testbed.leader() is not node
        assert testbed.members()[node.number] == (1, LEARNER)  # (incarnation, role)
        # The node is not repaired automatically, so the damaged value stays.
        assert node.values == {"0": -1}


def test_diverged_leader_yields_so_that_a_lagging_voter_gets_a_snapshot():
    testbed = bootstrapped_testbed()
    leader = testbed.leader()
    lagging = testbed.follower()
    testbed[lagging].off()
    for value in range(30):
        leader.propose(set_command(1, value))
        testbed.run(100)

    leader.driver.replica.find(CorruptionCheck).mark_diverged()
    testbed.boot(lagging)
    testbed.run(5000)

    assert testbed.leader() is not leader
    assert testbed[lagging].values["1"] == 29


def test_learners_that_are_awake_decide_between_two_voters():
    """The voters 1 and 2 disagree. Node 3 is the only learner left, and breaks the tie."""
    testbed = bootstrapped_testbed(5)
    for number in (3, 4, 5):
        testbed[number].raft.renounce_vote()
    testbed.run(3000)
    testbed[4].off()
    testbed[5].off()

    damage(testbed[2])
    testbed.run(3000)

    assert diverged_nodes(testbed) == [2]


def test_damage_that_a_snapshot_has_spread_is_found_but_the_majority_counts_as_right():
    for size in (3, 5):
        testbed = bootstrapped_testbed(size)
        leader = testbed.leader()
        lagging = testbed.follower()
        intact = testbed.follower_except(lagging)
        testbed[lagging].off()
        # The writes never pause, so the snapshot arrives before the next checkpoint.
        for value in range(20):
            if value == 12:
                damage(leader)
                testbed.boot(lagging)
            leader.propose(set_command(1, value))
            testbed.run(100)
        testbed.run(3000)

        assert testbed[lagging].values["0"] == -1
        minority = [intact] if size == 3 else sorted([leader.number, lagging])
        assert diverged_nodes(testbed) == minority
        assert testbed[intact].values["0"] == 7


def test_diverged_node_stays_out_after_a_restart_and_returns_after_a_repair():
    testbed = bootstrapped_testbed()
    number = testbed.follower()
    damage(testbed[number])
    testbed.run(3000)

    testbed.boot(number)
    testbed.run(2000)
    assert diverged_nodes(testbed) == [number]
    assert testbed.members()[number] == (1, LEARNER)  # (incarnation, role)

    repair(testbed, number)
    assert diverged_nodes(testbed) == []
    # The node has the cluster's value again, and has rejoined with its second incarnation.
    assert testbed[number].values == {"0": 7}
    assert testbed.members()[number] == (2, VOTER)


def test_diverged_node_gives_a_client_neither_a_read_nor_a_result():
    testbed = bootstrapped_testbed()
    number = testbed.follower()
    testbed.open_session(number)
    damage(testbed[number])
    testbed.run(3000)

    testbed.client_sends(FORWARD, number, request=2, data=CLIENT, kind=OPEN_SESSION)
    testbed.client_sends(POLL, number, request=3, level=LINEARIZABLE)
    testbed.run(300)

    # The write gets no answer, and the read gets an error.
    answers = [(result.request, result.code) for result in testbed.client_receives(RESULT)]
    assert answers == [(3, admin.DIVERGED)]


def test_repair_waits_until_the_others_can_do_without_the_node():
    testbed = bootstrapped_testbed()
    number = testbed.follower()
    dead = testbed.follower_except(number)
    testbed[dead].off()
    testbed.run(500)

    # With one voter dead, the quorum needs this node, so it keeps its incarnation and its vote.
    repair(testbed, number)
    assert testbed.members()[number] == (1, VOTER)

    testbed.write(8)  # The cluster still commits.

    # Once the dead voter is back, the repair goes ahead.
    testbed.boot(dead)
    testbed.run(2000)
    assert testbed.interruptions == [(number, "to repair its store")]


def test_nodes_that_all_differ_stop_and_spread_nothing_until_they_are_repaired():
    testbed = bootstrapped_testbed()

    for node in testbed.powered_nodes():
        damage(node, -node.number)
    testbed.run(4000)
    assert diverged_nodes(testbed) == [1, 2, 3]

    leader = testbed.leader().number
    first_follower, second_follower = [number for number in (1, 2, 3) if number != leader]
    # These writes compact the leader's log, so a repaired node would need the leader's snapshot.
    for value in range(12):
        testbed.leader().propose(set_command(1, value))
        testbed.run(100)
    repair(testbed, first_follower)
    assert not testbed.recorded(SNAPSHOT)

    # Once the leader is repaired too, all nodes end up with the leader's store.
    repair(testbed, leader)
    repair(testbed, second_follower)
    assert diverged_nodes(testbed) == []
    assert all(node.values == testbed[leader].values for node in testbed.powered_nodes())
