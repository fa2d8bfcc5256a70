"""Nodes whose settings differ, or change at a restart (docs/design/protocol.md, "Settings")."""

from raftnow.firmware.frame_types import JOINED, LOST, NEW
from raftnow.firmware.store.kvstore import add_command, set_command
from raftnow.firmware.store.results import FULL
from raftnow.raft.wire.message import COMMITTED, VOTE
from tests.support.portable.testbed import QUICK, Testbed, running_testbed

SLOW = {"election_min_ms": 600, "election_max_ms": 1200, "heartbeat_ms": 200}


def propose(testbed, command):
    """Propose `command` at the leader, and return the result code."""
    codes = testbed.leader().propose(command)
    testbed.run(200)
    return codes[0]


def restart(testbed, number, **settings):
    testbed[number].configure(**settings)
    testbed.boot(number)


def cluster_with_full_store():
    testbed = running_testbed(bytes_max=200)
    assert propose(testbed, set_command("a", 95 * "a")) == COMMITTED
    assert propose(testbed, set_command("b", 96 * "b")) == COMMITTED
    assert propose(testbed, add_command("visits", 1)) == FULL
    return testbed


def test_store_keeps_the_capacity_with_which_it_was_created():
    # Restarting with a smaller limit must drop no key, and a larger limit must add no space.
    for bytes_max in (100, 6000):
        testbed = cluster_with_full_store()
        for number in (1, 2, 3):
            restart(testbed, number, bytes_max=bytes_max)
            testbed.run(1000)
            assert propose(testbed, add_command("visits", 1)) == FULL
        for node in testbed.powered_nodes():
            assert sorted(node.values) == ["a", "b"]


def test_node_with_another_capacity_does_not_join():
    testbed = cluster_with_full_store()
    new = testbed.follower()
    testbed[new].wipe()

    restart(testbed, new, bytes_max=6000)
    testbed.run(3000)
    assert testbed[new].state == LOST
    assert testbed.leader().driver.transport.drops["settings"]

    # Without the override, the node has the cluster's capacity again, and joins.
    restart(testbed, new)
    testbed.run(3000)
    assert sorted(testbed[new].values) == ["a", "b"]


def test_new_cluster_is_formed_only_by_nodes_with_the_same_capacity():
    testbed = Testbed(**QUICK)
    testbed[1].configure(bytes_max=6000)

    testbed.start_all(ms=3000)

    assert [node.state for node in testbed.powered_nodes()] == [NEW, JOINED, JOINED]
    testbed.write(7)


def test_node_with_other_timing_takes_no_part():
    for settings in (SLOW, {"drift_percent": 0}):
        testbed = running_testbed()
        misfit = testbed.follower()

        restart(testbed, misfit, **settings)
        testbed.run(2000)
        testbed.write(7)

        assert testbed[misfit].values == {}
        assert not testbed[misfit].driver.replica.is_current()


def test_lease_grant_outlasts_restarts_with_a_shorter_election_timeout():
    testbed = Testbed(step_ms=1, **SLOW).start_all(ms=4000)
    old_leader = testbed.leader()
    assert old_leader.raft.has_lease()
    testbed.frames = []

    # Restart the followers twice: the second boot must still honour the original, longer timeout.
    for _ in range(2):
        for node in testbed.powered_nodes():
            if node is not old_leader:
                restart(
                    testbed, node.number, election_min_ms=60, election_max_ms=120, heartbeat_ms=20
                )

    testbed.run(SLOW["election_min_ms"] - 1)
    assert not testbed.recorded(VOTE)

    testbed.run(1000)
    assert testbed.leader() is not old_leader


def test_nodes_work_together_whatever_their_other_settings_are():
    testbed = running_testbed()

    restart(testbed, 1, relay=False, planned_voters=1, ephemeral_s=60, rate="far", txpower=8)
    restart(testbed, 2, planned_voters=7, watchdog_s=5, cpu_mhz=80, channel=6)
    testbed.run(1000)
    testbed.write(7)

    assert all(node.values == {"0": 7} for node in testbed.powered_nodes())
