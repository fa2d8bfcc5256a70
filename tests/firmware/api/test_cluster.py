"""The `cluster` object of apps: writes, reads, watchers, errors and the cluster's state."""

import asyncio

import raftnow
from raftnow.firmware.store.kvstore import KeyValueStore, delete_command, set_command
from raftnow.raft import membership
from raftnow.raft.proposals import CAPACITY
from raftnow.raft.wire.message import APPEND, LEADER, LEARNER, REMOVED
from tests.rigs.portable.rng import Rng
from tests.support.portable.app_nodes import TURN_MS, Nodes, together
from tests.support.portable.network import raises

# The docs promise that `has_quorum` becomes false at most this long after the quorum is lost.
QUORUM_BOUND_MS = 2000


def test_public_names_can_be_imported_and_the_errors_share_a_base_class():
    for name in raftnow.__all__:
        assert getattr(raftnow, name).__name__ == name
    assert not hasattr(raftnow, "NoSuchName")
    assert issubclass(raftnow.StoreFull, raftnow.Rejected)
    for kind in (raftnow.Unavailable, raftnow.Indeterminate, raftnow.Rejected):
        assert issubclass(kind, raftnow.Error)


def test_any_node_reads_what_any_other_has_written():
    nodes = Nodes()

    for number, value in enumerate((0, -5, 21.5, False, "", "grün", b"\xff")):
        writer = nodes[1 + number % 3]
        # The integer 7 and the string "7" are the same key.
        assert nodes.do(writer.set(7, value)) is None
        for node_id in (1, 2, 3):
            for stale in (False, True):
                read = nodes.do(nodes[node_id].get("7", "default", stale=stale))
                assert read == value
                assert type(read) is type(value)

    nodes.do(nodes[2].delete(7))

    assert nodes.do(nodes[1].get(7)) is None
    assert nodes.do(nodes[3].get(7, [])) == []


def test_concurrent_adds_return_their_own_sums():
    nodes = Nodes()
    adds = [nodes[node_id].add("ticket") for node_id in (1, 2, 3) for _ in range(3)]

    assert sorted(nodes.do(together(*adds))) == list(range(1, 10))
    assert nodes.do(nodes[1].add("ticket", -9)) == 0


def test_cas_and_update_return_whether_their_expectations_held():
    nodes = Nodes()
    # Three nodes race to create the same key.
    tries = [nodes[node_id].cas("winner", None, node_id) for node_id in (1, 2, 3)]
    won = nodes.do(together(*tries))
    assert sorted(won) == [False, False, True]

    # An update applies all of its changes, or none if an expectation fails.
    winner = won.index(True) + 1
    changes = {"a/2": 2, "a/1": 1.5, "winner": None}
    assert nodes.do(nodes[1].update(changes, expect={"winner": 9})) is False
    assert nodes.do(nodes[2].items()) == [("winner", winner)]
    assert nodes.do(nodes[1].update(changes, expect={"winner": winner, "b": None})) is True
    assert nodes.do(nodes[3].update({"b": 0})) is True
    assert nodes.do(nodes[2].items("a/")) == [("a/1", 1.5), ("a/2", 2)]


def test_result_of_items_can_be_used_again_and_ignores_later_writes():
    nodes = Nodes()
    nodes.do(nodes[1].update({"a": 0, "b/1": 1, "b/2": "two", "c": 3}))
    expected = [("b/1", 1), ("b/2", "two")]

    items = nodes.do(nodes[1].items("b/"))
    assert items == nodes.do(nodes[2].items("b/"))
    nodes.do(nodes[1].update({"b/1": None, "b/2": 2}))

    assert list(items) == expected
    assert dict(items) == dict(expected)
    assert len(items) == 2
    assert str(items) == str(expected)
    assert items != nodes.do(nodes[1].items("b/"))
    assert not nodes.do(nodes[1].items("none/"))


def test_rejected_writes_raise_and_change_nothing():
    nodes = Nodes(bytes_max=100)
    largest_integer = (1 << 31) - 1
    nodes.do(nodes[1].update({"text": "a", "top": largest_integer}))

    assert "integer" in str(raises(raftnow.Rejected, nodes.do, nodes[2].add("text")))
    assert "32 bits" in str(raises(raftnow.Rejected, nodes.do, nodes[2].add("top")))
    raises(raftnow.StoreFull, nodes.do, nodes[2].set("text", 100 * "a"))
    raises(raftnow.StoreFull, nodes.do, nodes[2].cas("text", "a", 100 * "a"))
    assert nodes.do(nodes[3].items()) == [("text", "a"), ("top", largest_integer)]


def test_write_that_was_sent_is_indeterminate_and_one_that_was_not_is_unavailable():
    nodes = Nodes()
    node_id = nodes.leader()
    cluster = nodes[node_id]
    nodes.do(cluster.set("sent", 1))
    # The others hear the leader, but the leader hears nobody.
    nodes.testbed.cut = {(other, node_id) for other in (1, 2, 3)}

    # Each call gives up after 3000 ms. The leader steps down during the first call, so it never
    # sends the second write.
    raises(raftnow.Indeterminate, nodes.do, cluster.set("sent", 2), ms=3100)
    raises(raftnow.Unavailable, nodes.do, cluster.set("unsent", 1), ms=3100)
    raises(raftnow.Unavailable, nodes.do, cluster.get("sent"), ms=3100)
    assert nodes.do(cluster.get("sent", stale=True), TURN_MS) == 1

    nodes.testbed.heal()
    nodes.run(1000)
    # The followers had received the indeterminate write, so it has been committed after all.
    assert nodes.do(cluster.items()) == [("sent", 2)]


def test_call_waits_for_a_quorum_that_returns_in_time():
    nodes = Nodes()
    nodes.isolate(1, 2, 3)
    nodes.run(2000)

    async def heal():
        await nodes.sleep(1500)
        nodes.testbed.heal()

    # A call gives up after 3000 ms. The network heals after half of that time.
    calls = together(nodes[1].add("a"), nodes[2].get("b", default=5), heal())
    total, value, _ = nodes.do(calls, ms=3000)

    assert total == 1
    assert value == 5


def test_more_calls_than_the_queues_hold_wait_for_their_turn():
    nodes = Nodes()
    cluster = nodes[nodes.follower()]
    count = 3 * CAPACITY

    sums = nodes.do(together(*[cluster.add("n") for _ in range(count)]), ms=3000)

    assert sums == list(range(1, count + 1))

    # Reads have their own queue, which is smaller than the write queue.
    reads = [cluster.get("n") for _ in range(30)]
    assert nodes.do(together(*reads), ms=3000) == [count] * len(reads)


def test_cancelled_writes_that_were_not_sent_are_never_committed():
    nodes = Nodes()
    node_id = nodes.follower()
    nodes.isolate(node_id)
    nodes.run(500)

    async def cancel_adds_then_add_once():
        # The node is isolated, so it cannot send these writes before they are cancelled.
        tasks = [asyncio.create_task(nodes[node_id].add("n")) for _ in range(CAPACITY + 2)]
        await nodes.sleep(50)
        for task in tasks:
            task.cancel()
        nodes.testbed.heal()
        await nodes.sleep(500)
        return await nodes[node_id].add("n")

    # A total of 1 means that only the last `add` took effect.
    assert nodes.do(cancel_adds_then_add_once(), ms=2000) == 1


def test_every_call_lets_other_tasks_run():
    nodes = Nodes()
    for node_id in (1, 2, 3):
        nodes.do(nodes[node_id].set("key", node_id))
    followers = [node_id for node_id in (1, 2, 3) if node_id != nodes.leader()]
    for node_id in followers:
        nodes.testbed.at_leader(membership.change_role, node_id, LEARNER)
    # As the only voter, the leader confirms a read at once, so no call has to wait for a frame.
    cluster = nodes[nodes.leader()]

    async def do_nothing():
        pass

    async def has_yielded(call):
        other_task = asyncio.create_task(do_nothing())
        await call
        return other_task.done()

    for call in (cluster.get("key"), cluster.get("key", stale=True), cluster.items(stale=True)):
        assert nodes.do(has_yielded(call))
    assert nodes.do(has_yielded(cluster.watch().__anext__()))


# Watchers.


async def collect(watcher, pairs):
    async for pair in watcher:
        pairs.append(pair)


def test_watch_yields_the_current_values_and_then_only_changes():
    nodes = Nodes()
    nodes.do(nodes[1].update({"t/b": 2, "t/a": 1, "u": 3}))
    nodes.run(100)
    of_key = []
    of_prefix = []
    of_store = []

    async def scenario():
        cluster = nodes[2]
        tasks = [
            asyncio.create_task(collect(watcher, pairs))
            for watcher, pairs in (
                (cluster.watch(5), of_key),
                (cluster.watch(prefix="t/"), of_prefix),
                (cluster.watch(), of_store),
            )
        ]
        # The write to "u" and the second {5: 1} change nothing, so no watcher may report them.
        for changes in ({"u": 3}, {5: 1}, {5: 1}, {5: True}, {"t/a": None}, {5: None}):
            await nodes[3].update(changes)
            await nodes.sleep(100)
        for task in tasks:
            task.cancel()

    nodes.do(scenario(), ms=2000)

    assert of_key == [("5", None), ("5", 1), ("5", True), ("5", None)]
    _, third_value = of_key[2]
    assert third_value is True, "the comparison above cannot tell True from 1"
    assert of_prefix == [("t/a", 1), ("t/b", 2), ("t/a", None)]
    at_the_start = [("t/a", 1), ("t/b", 2), ("u", 3)]
    assert of_store == at_the_start + [("5", 1), ("5", True), ("t/a", None), ("5", None)]


def test_watcher_converges_on_the_store_despite_snapshots_overflows_and_cancellations():
    """The values grow with each write, so the test notices an old or repeated change."""
    nodes = Nodes()
    store = nodes.testbed[1].driver.state_machine
    random = Rng(1)
    values = iter(range(1, 1 << 20))

    def change(target, count):
        """Apply `count` random sets and deletes to the store `target`."""
        for _ in range(count):
            key = "%s\n%d" % ("ab"[random.below(2)], random.below(40))
            is_set = random.below(3) != 0
            target.apply(set_command(key, next(values)) if is_set else delete_command(key))

    async def follow(watcher, copy, latest):
        """Mirror each change in `copy`. `latest` keeps each key's last value, even if deleted."""
        async for key, value in watcher:
            if value is None:
                del copy[key]
            else:
                assert value > latest.get(key, 0)
                copy[key] = value
                latest[key] = value

    async def scenario(prefix):
        watcher = nodes[1].watch(prefix=prefix)
        copy = {}
        latest = {}
        for number in range(1, 61):
            task = asyncio.create_task(follow(watcher, copy, latest))
            arrives_as_entries = random.below(4) != 0
            if arrives_as_entries:
                # A burst of 90 changes is meant to overflow the store's log of changed keys.
                change(store, count=(1, 3, 90)[random.below(3)])
            else:
                # One time in four, the changes arrive in a snapshot.
                other = KeyValueStore()
                other.restore([store.snapshot()])
                change(other, 10)
                store.restore([other.snapshot()])
            # Every tenth task is cancelled only after it has caught up. The others are cancelled
            # at a random point.
            must_catch_up = number % 10 == 0
            turns = 400 if must_catch_up else random.below(30)
            for _ in range(turns):
                nodes[1]._backend.wake_tasks()
                await asyncio.sleep(0)
            if must_catch_up:
                assert copy == dict(store.items(prefix))
            assert not task.done()
            task.cancel()

    for prefix in ("", "a"):
        # A Cluster object works in only one event loop, so each `asyncio.run` needs a new Cluster.
        nodes.start_app(1)
        asyncio.run(scenario(prefix))


# The cluster's state.


def test_nodes_are_the_current_members():
    nodes = Nodes()
    cluster = nodes[nodes.leader()]
    assert [(node.id, node.name, node.voter) for node in cluster.nodes] == [
        (node_id, "node%d" % node_id, True) for node_id in (1, 2, 3)
    ]
    assert cluster.leader == cluster.node
    assert cluster.node in cluster.nodes
    follower = nodes[nodes.follower()]
    assert follower.leader != follower.node
    assert follower.leader.id == cluster.node.id

    # A demoted node is still a member. Its existing Node object shows the new role.
    node = follower.node
    nodes.testbed.at_leader(membership.change_role, node.id, LEARNER)
    assert not node.voter
    assert len(cluster.nodes) == 3

    nodes.testbed.at_leader(membership.change_role, node.id, REMOVED)
    remaining_ids = [node_id for node_id in (1, 2, 3) if node_id != node.id]
    assert [member.id for member in cluster.nodes] == remaining_ids


def test_isolated_node_loses_its_quorum_within_the_bound_and_regains_it():
    for choose in (Nodes.leader, Nodes.follower):
        nodes = Nodes()
        cluster = nodes[choose(nodes)]
        assert cluster.has_quorum

        nodes.isolate(cluster.node.id)
        nodes.run(QUORUM_BOUND_MS)
        assert not cluster.has_quorum
        assert cluster.leader is None

        nodes.testbed.heal()
        nodes.run(1500)
        assert cluster.has_quorum
        assert cluster.leader.id == nodes.leader()


def test_follower_of_a_leader_without_quorum_detects_the_loss_within_the_bound():
    """Two timeouts add up: the leader's CheckQuorum, then the follower's leader timeout."""
    nodes = Nodes()
    leader = nodes.leader()
    gone = nodes.follower()
    other = nodes.testbed.follower_except(gone)
    # With one follower isolated, the leader and the other follower are still a majority.
    nodes.isolate(gone)
    nodes.run(500)
    assert nodes[other].has_quorum

    # Now the leader hears nobody, although the other follower still hears the leader.
    nodes.testbed.cut.add((other, leader))
    nodes.run(QUORUM_BOUND_MS)
    assert not nodes[other].has_quorum


def test_follower_that_is_not_heard_has_no_quorum():
    """The follower still hears the leader, but all frames that it sends are lost.

    With `has_gap`, it also misses a write. It cannot ask for that entry, so its store stays stale.
    """
    for has_gap, bound_ms in ((True, QUORUM_BOUND_MS), (False, 2 * QUORUM_BOUND_MS)):
        nodes = Nodes()
        mute = nodes.follower()
        leader = nodes.leader()
        unheard = {(mute, other) for other in nodes.clusters}
        nodes.testbed.cut = set(unheard)
        if has_gap:
            nodes.testbed.cut.add((leader, mute))

        nodes.do(nodes[leader].set("lamp", True))
        # From now on, the follower hears the leader, with or without `has_gap`.
        nodes.testbed.cut = unheard
        nodes.run(bound_ms)
        sees_the_write = nodes.do(nodes[mute].get("lamp", False, stale=True))
        assert sees_the_write is (not has_gap)
        assert not nodes[mute].has_quorum
        assert nodes[mute].leader is None

        nodes.testbed.heal()
        nodes.run(QUORUM_BOUND_MS)
        assert nodes[mute].has_quorum
        assert nodes.do(nodes[mute].get("lamp", stale=True))


def test_no_node_has_a_quorum_while_heartbeats_arrive_but_entries_do_not():
    nodes = Nodes()
    nodes.testbed.drop = lambda message, to: message.type == APPEND and len(message.entries) > 0

    # This entry cannot commit, but the nodes take more than QUORUM_BOUND_MS to conclude that.
    nodes.testbed.leader().driver.replica.append(set_command("lamp", True))
    nodes.run(QUORUM_BOUND_MS)
    assert all([nodes[node_id].has_quorum for node_id in (1, 2, 3)])

    # A second later, no node may report a quorum, not even a follower that then restarts.
    nodes.run(1000)
    testbed = nodes.testbed
    booted_ms = nodes.testbed.now_ms
    # The follower's clock restarts at 0, as the clock of a board does.
    testbed[nodes.follower()].clock_ms = lambda: testbed.now_ms - booted_ms
    nodes.restart(nodes.follower())
    for _ in range(20):
        nodes.run(200)
        assert not any([nodes[node_id].has_quorum for node_id in (1, 2, 3)])

    nodes.testbed.drop = None
    nodes.run(500)
    assert all([nodes[node_id].has_quorum for node_id in (1, 2, 3)])


def test_freshness_bound_counts_from_a_commit_that_the_leader_has_missed():
    """One follower commits an entry, but its ack is lost. The other two nodes are then stale."""
    nodes = Nodes()
    leader = nodes.leader()
    ahead = nodes.follower()
    behind = nodes.testbed.follower_except(ahead)

    def is_dropped(message, to):
        """The leader hears nothing from `ahead`, and `behind` receives no entries."""
        if message.src == ahead and to == leader:
            return True
        return to == behind and message.type == APPEND and len(message.entries) > 0

    nodes.testbed.drop = is_dropped

    nodes.testbed[leader].driver.replica.append(set_command("lamp", True))
    nodes.run(2 * QUORUM_BOUND_MS)

    applied_by = [node.number for node in nodes.testbed.powered_nodes() if "lamp" in node.values]
    assert applied_by == [ahead]
    assert not nodes[behind].has_quorum
    assert not nodes[leader].has_quorum


def test_restarted_node_has_no_quorum_until_it_has_caught_up():
    nodes = Nodes(snapshot_entries=4, keep_entries=0)
    late = nodes.follower()
    leader = nodes.leader()
    nodes.testbed[late].off()
    # These writes make the leader compact its log, so the late node will need a snapshot.
    for number in range(12):
        nodes.do(nodes[leader].set(number, 100 * "x"))

    nodes.restart(late)
    # Stop at the first millisecond in which the node reports a quorum.
    for _ in range(QUORUM_BOUND_MS):
        if not nodes[late].has_quorum:
            nodes.run(1)

    assert nodes[late].has_quorum
    assert len(nodes.testbed[late].values) == 12


def test_stalled_leader_has_no_quorum_even_before_its_next_step():
    nodes = Nodes()
    # Time passes, but no node runs.
    nodes.testbed.now_ms += QUORUM_BOUND_MS
    assert not nodes[nodes.leader()].has_quorum


def test_clock_goes_on_after_a_node_that_has_just_booted_becomes_leader():
    nodes = Nodes()
    nodes.run(2000)
    leader = nodes.leader()
    booted = nodes.follower()
    survivor = nodes[nodes.testbed.follower_except(booted)]
    before_ms = survivor.clock_ms()

    nodes.testbed[leader].off()
    nodes.restart(booted)
    clock = nodes.testbed[booted].driver.replica.cluster_clock
    # The testbed's clock does not restart at a boot, so set the node's cluster time back by hand.
    clock._set_back(nodes.testbed.now_ms)
    nodes.run(1000)

    assert nodes.testbed[booted].raft.role == LEADER
    elapsed_ms = survivor.clock_ms() - before_ms
    assert abs(elapsed_ms - 1000) <= 2
    assert abs(survivor.clock_ms() - nodes[booted].clock_ms()) <= 2


def test_clock_pauses_instead_of_stepping_back_a_little():
    nodes = Nodes()
    node_id = nodes.follower()
    nodes.isolate(node_id)
    before_ms = nodes[node_id].clock_ms()

    # The cluster time goes back only after several heartbeats have carried an earlier time.
    for _ in range(8):
        clock = nodes.testbed[node_id].driver.replica.cluster_clock
        clock.on_heartbeat(leader_ms=before_ms - 100, term=1, now_ms=nodes.testbed.now_ms)
    nodes.run(60)
    assert nodes[node_id].clock_ms() == before_ms

    nodes.run(60)
    # The cluster time went back by 100 ms. `clock_ms` never goes back, so it stood still for 100 of
    # the last 120 ms.
    assert nodes[node_id].clock_ms() == before_ms + 20
