"""Yielding rule: a leader hands its role on at once, but backs off if the role comes back."""

from raftnow.raft.wire.message import NOBODY
from tests.rigs.portable.rng import Rng
from tests.support.portable.testbed import Testbed

FIRST_PAUSE_MS = 6000


def try_to_yield(node, reason):
    """Let `node` yield, and return True if that begins a transfer."""
    was_transferring = node.raft.leadership.transfer_to != NOBODY
    node.driver.replica.yield_leadership(reason)
    return node.raft.leadership.transfer_to != NOBODY and not was_transferring


def take_back(testbed, node):
    """Complete the transfer that `node` has begun, and make it the leader again."""
    testbed.run(300)
    testbed.leader().for_update().transfer(node.number)
    testbed.run(300)
    assert testbed.leader() is node


def test_leadership_that_keeps_coming_back_is_yielded_ever_more_rarely():
    """All nodes yield at random times, while random cuts make some transfers fail."""
    for seed in range(1, 4):
        rng = Rng(seed)
        testbed = Testbed(step_ms=10).start_all(ms=1000)
        yield_times_ms = {number: [] for number in testbed.nodes}

        for _ in range(150):
            testbed.cut = {(1 + rng.below(3), 1 + rng.below(3))}
            testbed.run(10 + 10 * rng.below(35))
            for node in testbed.powered_nodes():
                if try_to_yield(node, "gateway"):
                    yield_times_ms[node.number].append(node.driver.replica.now_ms())

        most_yields = max(len(times_ms) for times_ms in yield_times_ms.values())
        assert most_yields >= 3
        # A node must pause between two yields, and the minimum pause doubles each time.
        for times_ms in yield_times_ms.values():
            for count in range(len(times_ms) - 1):
                pause_ms = times_ms[count + 1] - times_ms[count]
                assert pause_ms >= FIRST_PAUSE_MS * 2**count


def test_pause_for_one_reason_does_not_delay_another():
    testbed = Testbed(step_ms=10).start_all(ms=1000)
    node = testbed.leader()
    assert try_to_yield(node, "gateway")

    take_back(testbed, node)
    assert not try_to_yield(node, "gateway")
    assert try_to_yield(node, "restart")


def test_back_off_ends_after_a_quiet_minute():
    testbed = Testbed(step_ms=10).start_all(ms=1000)
    node = testbed.leader()

    # A minute without yielding resets the pause. Otherwise the third yield would have to wait twice
    # FIRST_PAUSE_MS.
    for wait_ms in (0, FIRST_PAUSE_MS + 60_000, FIRST_PAUSE_MS):
        testbed.run(wait_ms)
        assert try_to_yield(node, "gateway")
        take_back(testbed, node)


def test_leader_without_a_successor_yields_as_soon_as_it_has_one():
    testbed = Testbed(step_ms=10).start_all(ms=1000)
    node = testbed.leader()

    # The leader hears no acks, so no follower qualifies as its successor.
    testbed.cut = {(number, node.number) for number in testbed.nodes}
    testbed.run(700)
    assert not try_to_yield(node, "gateway")

    testbed.heal()
    testbed.run(200)
    assert try_to_yield(node, "gateway")
