"""Keys that expire: the store's timers, and their expiry through elections and restarts."""

import raftnow
from raftnow.firmware.api.backend import Backend
from raftnow.firmware.services.expiry import Expiry, ttl_of, with_ttl
from raftnow.firmware.services.leases import Leases
from raftnow.firmware.store.encoding import TTL_OF
from raftnow.firmware.store.kvstore import (
    KeyValueStore,
    delete_command,
    set_command,
    swap_command,
    update_command,
)
from raftnow.firmware.store.results import MISMATCH
from raftnow.raft.core import Raft
from raftnow.raft.wire import message as codes
from tests.support.portable.app_nodes import Nodes
from tests.support.portable.network import raises
from tests.support.portable.testbed import Testbed

STAMP = b"12345678"


def start_cluster(n=3, step_ms=10, **settings):
    testbed = Testbed(n, step_ms=step_ms, **settings)
    testbed.boot(*testbed.nodes)
    testbed.until(testbed.leader, ms=10_000)
    return testbed


def write(testbed, command, ttl, stamp=STAMP):
    """Propose `command` with a time to live of `ttl` seconds, and return the result code."""
    results = testbed.leader().propose(with_ttl(command, ttl, stamp))
    testbed.until(lambda: results, ms=3000)
    return results[0]


def is_gone(testbed, key="k"):
    """Return whether there is a leader, and its store lacks `key`."""
    return testbed.leader() and testbed.leader().driver.state_machine.get(key) is None


def test_cluster_without_timers_or_leases_does_not_load_their_code():
    testbed = start_cluster()

    testbed.write(1)

    for service in (Expiry, Leases):
        assert [node.driver.replica.find(service) for node in testbed.powered_nodes()] == [None] * 3


def test_key_expires_after_its_ttl_and_the_drift_and_leaves_nothing_behind():
    testbed = start_cluster(n=1, step_ms=50)
    for ttl in (1, 2.6, 100):
        write(testbed, set_command("k", 1), ttl)
        # The leader waits at least 1 % longer than the TTL, in case its clock is fast.
        with_drift_ms = 1010 * ttl  # `ttl` is in seconds

        elapsed_ms = testbed.until(lambda: is_gone(testbed), ms=with_drift_ms + 1000)

        assert elapsed_ms >= with_drift_ms
        store = testbed[1].driver.state_machine
        assert not store.snapshot()
        assert not store.deadlines


def test_expiry_is_void_after_any_later_write_even_if_the_key_was_deleted_in_between():
    set_with_new_stamp = with_ttl(set_command("k", 1), 5, b"87654321")
    for later_commands in (
        [set_with_new_stamp],
        [set_command("k", 1)],
        [delete_command("k"), set_with_new_stamp],
    ):
        store = KeyValueStore()
        store.apply(with_ttl(set_command("k", 1), 5, STAMP))
        key, timer = store.timer(0)

        for command in later_commands:
            assert store.apply(command) == codes.COMMITTED

        # This expiry is outdated: it refers to the timer of the first write.
        expiry = swap_command(key, timer, None)
        assert store.apply(expiry) == MISMATCH
        assert store.get("k") == 1


def test_deadlines_stay_with_their_timers_and_a_snapshot_restarts_them():
    store = KeyValueStore()

    # Each number serves as a key, as its TTL and as its deadline, so that a mix-up shows.
    for number in (5, 1, 9, 3, 7, 2, 8, 4, 6, 10, 11):
        store.apply(with_ttl(set_command(number, 0), number, STAMP))
        # The new timer is the only one whose deadline is still 0.
        position = store.deadlines.index(0)
        timer_key, _ = store.timer(position)
        assert timer_key == TTL_OF + b"%d" % number
        store.deadlines[position] = number

    # Deleting key 1 and overwriting key 5 end their timers, and the new key 12 gets none. The
    # remaining nine timers are sorted by key, as strings.
    store.apply(update_command({1: None, 5: 0, 12: 0}))
    assert store.deadlines == [10, 11, 2, 3, 4, 6, 7, 8, 9]
    # A timer counts its TTL in quarters of a second.
    timers = [store.timer(position) for position in range(9)]
    assert [ttl_of(timer) // 4 for _, timer in timers] == store.deadlines
    assert not store.has_leases()
    assert not store.leases()
    assert len(list(store.items())) == 11, "only the keys 2 to 12 are listed, and no timers"

    store.restore([store.snapshot()])
    # A deadline of 0 marks a timer as new, so all nine start again.
    assert store.deadlines == [0] * 9


def test_unsorted_snapshot_does_not_stop_the_leader():
    testbed = start_cluster(n=1)
    other = KeyValueStore()
    other.apply(with_ttl(set_command("k", 1), 1, STAMP))
    # The snapshot has two records: three bytes for the key, and the rest for its timer.
    record = other.snapshot()[:3]
    timer = other.snapshot()[3:]
    write(testbed, set_command("k", 1), ttl=1)

    testbed[1].driver.state_machine.restore([timer, record, timer, record])
    # The leader must still commit, and must not raise when the timers run out.
    testbed.write(1)
    testbed.run(2000)


def test_elections_do_not_delay_the_expiry():
    testbed = start_cluster()
    # Wait 10 s. Until then, a node assumes that any timer it starts dates from before its boot.
    testbed.run(10_000)
    write(testbed, set_command("k", 1), ttl=3)

    # Nine transfers take 2.7 s, which is just short of the TTL.
    for _ in range(9):
        testbed.at_leader(Raft.transfer, testbed.follower())
        assert not is_gone(testbed)

    testbed.until(lambda: is_gone(testbed), ms=1200)


def test_key_expires_although_each_node_restarts_more_often_than_its_ttl():
    testbed = start_cluster(step_ms=20)
    write(testbed, set_command("k", 1), ttl=8)
    began_ms = testbed.now_ms

    # The nodes take turns, so each restarts every 6 s. The TTL is 8 s.
    for turn in range(20):
        testbed.boot(1 + turn % 3)
        testbed.run(2000)
        if is_gone(testbed):
            break

    assert is_gone(testbed)
    assert testbed.now_ms - began_ms >= 8000


def test_key_expires_although_each_leader_has_just_installed_a_snapshot():
    testbed = start_cluster(step_ms=20, snapshot_entries=2, keep_entries=0)
    # Wait 10 s. Until then, a node assumes that any timer it starts dates from before its boot.
    testbed.run(10_000)
    write(testbed, set_command("k", 1), ttl=12)
    began_ms = testbed.now_ms

    while not is_gone(testbed):
        assert testbed.now_ms - began_ms < 40_000, "the key stays"

        # Let a follower fall behind until it needs a snapshot, and then make it the leader.
        behind = testbed.follower()
        testbed.cut = {(number, behind) for number in testbed.nodes}
        for value in range(4):
            testbed.write(value)
        testbed.heal()
        testbed.run(600)
        testbed.at_leader(Raft.transfer, behind)
        testbed.run(3000)

    assert testbed.now_ms - began_ms >= 12_000


def test_power_cut_of_all_nodes_delays_a_long_ttl_by_five_minutes_at_most():
    testbed = start_cluster(n=1, step_ms=500)
    write(testbed, set_command("k", 1), ttl=700)
    testbed.run(650_000)

    # The cluster has one node, so this reboot is like cutting the power to the whole cluster.
    testbed.boot(1)

    remaining_ms = 700_000 - 650_000
    elapsed_ms = testbed.until(lambda: is_gone(testbed), ms=remaining_ms + 5 * 60_000)
    assert elapsed_ms >= remaining_ms


def test_store_full_of_expiring_keys_accepts_their_renewal_and_empties_itself():
    testbed = start_cluster(n=1, bytes_max=700)
    count = 0

    while write(testbed, set_command(count, 1), ttl=3) == codes.COMMITTED:
        count += 1
    assert count > 20
    assert write(testbed, set_command(0, 1), ttl=3, stamp=b"87654321") == codes.COMMITTED

    # All keys expire, even after a restart.
    testbed.boot(1)
    testbed.until(lambda: not testbed[1].driver.state_machine.snapshot(), ms=6000)


def test_last_write_decides_whether_a_key_expires():
    nodes = Nodes()
    one = nodes[1]
    other = nodes[2]

    async def main():
        # Each key starts with a short TTL. The key's name describes the next write to that key.
        for key in ("set", "add", "cas", "update", "failed", "ephemeral", "renewed"):
            await one.set(key, 1, ttl=1)
        await other.set("set", 1)
        await other.add("add")
        await other.cas("cas", 1, 2)
        # Neither an `expect` nor a failed `cas` writes the key "failed", so its short TTL stays.
        await other.update({"update": 2}, expect={"failed": 1})
        assert not await other.cas("failed", 0, 2, ttl=60)

        await other.set("ephemeral", 1, ephemeral=True)
        await other.set("renewed", 1, ttl=60)

        # All of the following keys expire.
        assert await one.add("a", ttl=1)
        assert await one.cas("b", None, 1, ttl=1)

        async with one.lock("c") as lock:
            assert await one.update({"c": 1, "d": 1}, ttl=1, lock=lock)
        await one.set("x" * 32, bytes(128), ttl=1)  # the longest key and value
        await nodes.sleep(1700)
        return [key for key, _ in await one.items()]

    assert nodes.do(main(), ms=3000) == ["add", "cas", "ephemeral", "renewed", "set", "update"]
    # An ephemeral key cannot get a TTL, not even from its owner.
    for cluster in (one, other):
        raises(raftnow.Rejected, nodes.do, cluster.set("ephemeral", 2, ttl=5))


def test_app_that_has_filled_the_heap_loads_no_service_into_it():
    def check_memory():
        raise MemoryError

    nodes = Nodes()
    replica = nodes.testbed[1].driver.replica
    cluster = raftnow.Cluster(Backend(replica, check_memory))

    raises(MemoryError, nodes.do, cluster.set("k", 1, ttl=5))
    assert replica.find(Expiry) is None
    # `holder` has to load the lease service, for which there is no memory either.
    raises(MemoryError, nodes.do, cluster.holder("k", stale=True))


def test_bad_ttl_raises_in_the_caller_even_without_a_quorum():
    nodes = Nodes()
    nodes.isolate(1)
    cluster = nodes[1]

    # A TTL is a number of seconds, from 1 second to 30 days.
    for kind, ttls in (
        (ValueError, (0, -1, 0.5, 30 * 86400 + 1, 1 << 70, float("nan"), float("inf"))),
        (TypeError, ("600", True, [1])),
    ):
        for ttl in ttls:
            for call in (
                cluster.set("k", 1, ttl=ttl),
                cluster.add("k", ttl=ttl),
                cluster.cas("k", None, 1, ttl=ttl),
                cluster.update({"k": 1}, ttl=ttl),
            ):
                assert "ttl must be" in str(raises(kind, nodes.do, call, ms=5))

    # A key cannot both have a TTL and be ephemeral.
    raises(ValueError, nodes.do, cluster.set("k", 1, ttl=5, ephemeral=True), ms=5)
