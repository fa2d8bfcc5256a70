"""Cluster bootstrap by new nodes (docs/design/protocol.md, "Joining")."""

from raftnow.firmware.frame_types import DISCOVER, HELLO, JOINED, LOST, NEW, READY
from raftnow.raft.membership import change_role
from raftnow.raft.wire.message import REMOVED, VOTE_REQUEST
from tests.support.portable.testbed import QUICK, Testbed


def test_lone_new_node_waits_and_only_looks_for_the_others():
    """The node cannot tell whether it is new or has lost its flash, so it takes no part."""
    testbed = Testbed(**QUICK)

    testbed.boot(2)
    testbed.run(4000)

    assert testbed[2].state == NEW
    assert testbed[2].durable_state().identity is None
    # The node also sends DISCOVER, because its cluster might be on another channel.
    assert testbed.kinds() == {HELLO, DISCOVER}
    assert {m.state for m in testbed.messages(HELLO)} == {NEW}


def test_majority_of_new_nodes_bootstraps_the_cluster():
    testbed = Testbed(5, **QUICK)

    # Two of five nodes are not a majority, but three are.
    testbed.boot(1, 2)
    testbed.run(2000)
    assert testbed[1].state == testbed[2].state == NEW

    testbed.boot(3)
    testbed.run(500)
    for number in (1, 2, 3):
        assert testbed[number].state == READY
        assert testbed[number].driver.joining.is_participating


def test_a_majority_waits_a_moment_for_the_other_nodes():
    """A node that starts after the first election is treated as if it had lost its flash."""
    testbed = Testbed(**QUICK)

    testbed.boot(1, 2)
    # The majority waits for `bootstrap_ms`, which is 1000 here.
    testbed.run(950)
    assert testbed[1].state == READY
    assert not testbed.messages(VOTE_REQUEST)

    testbed.run(900)
    assert testbed.leader() is not None
    assert testbed[1].state == JOINED


def test_replayed_hello_does_not_count_as_a_new_node():
    """Replay protection rule: the Hello may date from before the cluster was bootstrapped."""
    testbed = Testbed(**QUICK)
    testbed.boot(1)
    testbed.run(200)

    # These Hellos look like replays, because they do not echo the clock of node 1.
    for src, state in ((2, NEW), (3, READY)):
        testbed.deliver_to(1, testbed.hello(src, incarnation=1, state=state, chip_id=1), ms=100)

    assert testbed[1].state == NEW


def test_hellos_back_off():
    """The doubling must stop. After a month, it would produce an integer that occupies 25 KB."""
    testbed = Testbed(**QUICK)
    testbed.boot(2)
    testbed.run(1000)
    in_first_second = len(testbed.messages(HELLO))
    testbed.run(20_000)
    before = len(testbed.messages(HELLO))

    testbed.run(10_000)
    in_last_ten_seconds = len(testbed.messages(HELLO)) - before
    # The interval between two Hellos grows from 100 ms to 1600 ms, plus some jitter.
    assert in_first_second >= 6
    assert in_last_ten_seconds <= 8

    # Let the node send a thousand more Hellos. Its backoff doubles after every eight tries.
    for _ in range(1000):
        testbed.now_ms += 2000
        testbed[2].driver.step()
    doublings = testbed[2].driver.joining._tries // 8
    assert doublings < 24, "the first interval of 100 ms, doubled so often, would exceed 30 bits"


def test_initial_voter_with_unknown_chip_is_admitted_promptly():
    """If the first leader missed a node's Hello, the configuration records its chip as 0.

    The node then looks like another chip with the same id. It must not have to wait for a removal.
    """
    testbed = Testbed(3, chip_ids=False, **QUICK)
    testbed.boot(1, 2)
    testbed.run(2500)

    testbed.boot(3)
    testbed.run(2500)

    assert testbed[3].state == JOINED


def test_new_chip_gets_the_id_of_a_dead_node_only_after_its_removal():
    testbed = Testbed(**QUICK).start_all(ms=1500)
    dead = testbed.follower()
    testbed[dead].wipe()

    testbed.join(number=4, node_id=dead)
    testbed.run(2 * QUICK["replace_ms"])
    assert testbed[4].state == LOST

    testbed.at_leader(change_role, dead, REMOVED)
    testbed.run(2000)
    assert testbed[4].state == JOINED
