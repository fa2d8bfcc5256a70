"""`cluster.lock` and ephemeral keys, as apps use them."""

import asyncio
import json

import raftnow
from raftnow.firmware.config import TOKEN_BASE_MAX
from tests.support.portable.app_nodes import Nodes, together
from tests.support.portable.network import raises


def test_tasks_of_all_nodes_enter_one_at_a_time_with_rising_tokens():
    nodes = Nodes()
    tokens_at_entry_and_exit = []

    async def work(node_id):
        async with nodes[node_id].lock("pump") as lock:
            tokens_at_entry_and_exit.append(lock.token)
            # A key does not collide with a lock of the same name.
            await nodes[node_id].set("pump", node_id)
            assert await nodes[node_id].items() == [("pump", node_id)]
            tokens_at_entry_and_exit.append(lock.token)

    nodes.do(together(work(1), work(2), work(2), work(3)), ms=3000)

    # If two tasks were inside at once, their tokens would be interleaved.
    assert tokens_at_entry_and_exit == sorted(tokens_at_entry_and_exit)
    assert len(set(tokens_at_entry_and_exit)) == 4


def test_tokens_above_the_small_integers_of_a_chip_rise_and_can_be_stored():
    for base in (1 << 30) - 1, TOKEN_BASE_MAX:
        nodes = Nodes(**json.loads('{"token_base": %d}' % base))

        async def store_token(cluster):
            async with cluster.lock("pump") as lock:
                await cluster.update({"token": lock.token}, lock=lock)
                assert await cluster.get("token") == lock.token
            return lock.token

        first = nodes.do(store_token(nodes[1]), ms=1000)
        second = nodes.do(store_token(nodes[2]), ms=1000)

        assert base < first < second < base + 100


def test_lost_lock_cancels_the_body_once_and_raises_even_if_the_body_ignores_the_cancellation():
    nodes = Nodes()
    cancelled_at_ms = []
    node_id = nodes.follower()

    async def hold_and_ignore_cancellation():
        async with nodes[node_id].lock("pump", ttl=1):
            nodes.isolate(node_id)
            # The lock is lost during the first sleep. The other two would catch a second
            # cancellation.
            for ms in (600, 50, 50):
                try:
                    await nodes.sleep(ms)
                except asyncio.CancelledError:
                    cancelled_at_ms.append(nodes.testbed.now_ms)
                    # Healing the partition now is too late to save the lock.
                    nodes.testbed.heal()

    assert raises(raftnow.LockLost, nodes.do, hold_and_ignore_cancellation(), ms=2500)
    assert len(cancelled_at_ms) == 1


def test_entering_in_another_task_is_refused():
    nodes = Nodes()

    async def main():
        await asyncio.create_task(nodes[1].lock("pump").__aenter__())

    assert raises(RuntimeError, nodes.do, main())


def test_holder_that_takes_its_own_lock_again_gets_an_error_and_keeps_the_lock():
    nodes = Nodes()

    async def enter():
        async with nodes[1].lock("pump"):
            pass

    async def main(call):
        async with nodes[1].lock("pump") as lock:
            try:
                await call()
                raise AssertionError("entered twice")
            except RuntimeError as error:
                assert "already holds the lock 'pump'" in str(error)
            await nodes[1].update({"runs": 1}, lock=lock)

    nodes.do(main(enter), ms=1000)
    nodes.do(main(lambda: asyncio.create_task(enter())), ms=1000)


def test_cancellation_from_outside_stays_a_cancellation_and_frees_the_lock():
    nodes = Nodes()

    async def hold(node_id, ms):
        async with nodes[node_id].lock("pump", ttl=60):
            await nodes.sleep(ms)

    async def main():
        holder = asyncio.create_task(hold(1, 60_000))
        await nodes.sleep(200)
        waiter = asyncio.create_task(hold(2, 60_000))
        await nodes.sleep(100)
        for task in (waiter, holder):
            task.cancel()
            try:
                await task
                raise AssertionError("not cancelled")
            except asyncio.CancelledError:
                pass
        # The TTL is a minute, so node 3 enters in time only if the lock has been released.
        await hold(3, ms=0)

    nodes.do(main(), ms=1000)


def errors_of_a_holder(body, steps):
    """Let a lock's lease run out during `body`. Return the types of the holder's exceptions.

    The holder is the task that holds the lock. `steps` lists what happens before it runs again:
    "cancel" cancels it from outside, and "lose" lets its node notice the expiry. "run" lets it run.
    """
    nodes = Nodes()
    raised = []
    cluster = nodes[nodes.follower()]

    async def hold():
        try:
            async with cluster.lock("pump", ttl=1), cluster.lock("inner", ttl=1):
                await body()
        except (raftnow.LockLost, asyncio.CancelledError) as error:
            raised.append(type(error))

    async def main():
        holder = asyncio.create_task(hold())
        await nodes.sleep(400)
        nodes.isolate(cluster.node.id)
        # The lease runs out during this call. The holder cannot react, because `testbed.run` runs
        # no app tasks.
        nodes.testbed.run(600)
        for step in steps:
            if step == "cancel":
                holder.cancel()
            elif step == "run":
                await asyncio.sleep(0)
            else:  # "lose"
                cluster._backend.wake_tasks()

        await holder
        # CPython counts cancellations, and one that is left over would confuse asyncio.timeout.
        if hasattr(holder, "cancelling") and "cancel" not in steps:
            assert not holder.cancelling()

    nodes.do(main(), ms=1000)
    return raised


def test_cancellation_from_outside_stays_a_cancellation_when_the_lock_is_lost_too():
    def wait_forever():
        return asyncio.Event().wait()

    # The body of the lock waits directly, or through other tasks.
    for body in (
        wait_forever,
        lambda: asyncio.create_task(wait_forever()),
        lambda: asyncio.wait_for(wait_forever(), 60),
        lambda: together(wait_forever(), wait_forever()),
    ):
        assert errors_of_a_holder(body, ["lose"]) == [raftnow.LockLost]
        assert errors_of_a_holder(body, ["lose", "cancel"]) == [asyncio.CancelledError]
        assert errors_of_a_holder(body, ["cancel", "lose"]) == [asyncio.CancelledError]


def test_cancellation_before_the_loss_stays_a_cancellation_if_the_body_stops_a_helper():
    async def body():
        helper = asyncio.create_task(asyncio.Event().wait())
        try:
            await asyncio.Event().wait()
        finally:
            try:
                await asyncio.Event().wait()
            finally:
                helper.cancel()
                await helper

    assert errors_of_a_holder(body, ["cancel", "run", "lose"]) == [asyncio.CancelledError]


def test_lock_lost_is_raised_if_another_task_passes_the_locks_cancellation_on_to_a_helper():
    async def body():
        helper = asyncio.create_task(asyncio.Event().wait())
        try:
            await together(asyncio.wait_for(helper, 60))
        finally:
            try:
                await helper
            except asyncio.CancelledError:
                pass

    assert errors_of_a_holder(body, ["lose"]) == [raftnow.LockLost]


def error_after_stopping_a_helper(is_outside, pauses, cancel_after):
    """Lose a lock whose `finally` block cancels and awaits a helper. Return the error's type.

    That block and the helper's each yield `pauses` times. Unless `cancel_after` is None, the app
    cancels the holder that many turns after the loss. The result is None if that comes too late.
    """
    nodes = Nodes()
    cluster = nodes[nodes.follower()]
    lines = []
    cluster._backend.print_line = lines.append

    async def wait_then_pause():
        try:
            await asyncio.Event().wait()
        finally:
            for _ in range(pauses):
                await asyncio.sleep(0)

    async def hold(helper):
        try:
            async with cluster.lock("pump", ttl=1), cluster.lock("inner", ttl=1):
                helper = helper or asyncio.create_task(wait_then_pause())
                try:
                    await wait_then_pause()
                finally:
                    helper.cancel()
                    await helper
        except raftnow.LockLost:
            assert not lines
            return raftnow.LockLost
        except asyncio.CancelledError:
            assert ["not LockLost" in line for line in lines] == [True]
            return asyncio.CancelledError

    async def main():
        holder = asyncio.create_task(hold(is_outside and asyncio.create_task(wait_then_pause())))
        await nodes.sleep(400)
        nodes.isolate(cluster.node.id)
        nodes.run(600)
        if cancel_after is not None:
            for _ in range(cancel_after):
                await asyncio.sleep(0)
            if not holder.cancel():
                return None
        return await holder

    return nodes.do(main(), ms=1000)


def test_lost_lock_raises_lock_lost_even_if_the_body_awaits_a_helper_that_it_has_cancelled():
    for is_outside in False, True:
        for pauses in 0, 2:
            assert error_after_stopping_a_helper(is_outside, pauses, None) is raftnow.LockLost


def test_cancellation_from_outside_stays_a_cancellation_at_each_turn_of_stopping_a_helper():
    turns = 0
    while error := error_after_stopping_a_helper(False, 1, turns):
        assert error is asyncio.CancelledError, turns
        turns += 1
    assert turns >= 4


def test_update_with_a_lock_commits_only_while_it_is_held():
    nodes = Nodes()
    cluster = nodes[nodes.follower()]

    async def main(expect):
        async with cluster.lock("pump") as lock:
            assert await cluster.update({"a": 1}, lock=lock)
            assert not await cluster.update({"a": 2}, expect={"a": 0}, lock=lock)
            await nodes.sleep(200)
            # Make the leader believe that the lock's TTL of two seconds has passed.
            nodes.testbed.leader().leases.tick(nodes.testbed.now_ms + 2001)
            # In the log, this update comes after the entry that expires the lock.
            await cluster.update({"a": 3}, expect=expect, lock=lock)

    # The update raises LockLost even if its expectation fails too.
    for expect in (None, {"a": 0}):
        assert raises(raftnow.LockLost, nodes.do, main(expect), ms=1000)
    assert raises(raftnow.LockLost, nodes.do, cluster.update({"a": 4}, lock=cluster.lock("x")))
    assert raises(TypeError, nodes.do, cluster.update({"a": 5}, lock="pump"))
    assert nodes.do(cluster.get("a")) == 1


def test_an_app_that_keeps_the_read_queue_full_does_not_lose_its_lock():
    nodes = Nodes()
    cluster = nodes[nodes.follower()]

    async def read(until_ms):
        while nodes.testbed.now_ms < until_ms:
            await cluster.get("a")

    async def main():
        async with cluster.lock("pump", ttl=1):
            await together(*[read(nodes.testbed.now_ms + 800) for _ in range(20)])

    # A lost lock would make this call raise LockLost.
    nodes.do(main(), ms=2000)


def test_bad_arguments_raise():
    nodes = Nodes()

    # A name has 1 to 32 bytes, and a ttl is 1 to 3600 seconds.
    for name, ttl in (("", 2), ("x" * 33, 2), ("x", 0.5), ("x", 3601), ("x", float("nan"))):
        assert raises(ValueError, lambda name=name, ttl=ttl: nodes[1].lock(name, ttl=ttl))
    for name, ttl in ((1, 2), ("x", "2"), ("x", True)):
        assert raises(TypeError, lambda name=name, ttl=ttl: nodes[1].lock(name, ttl=ttl))


def test_full_store_has_space_for_five_locks_with_the_longest_names():
    async def enter(count):
        """Hold `count` nested locks, and write `values` again while all of them are held."""
        if count > 0:
            longest_name = "%32d" % count
            async with nodes[1].lock(longest_name):
                await enter(count - 1)
        else:
            # A write that needs no more space still succeeds.
            await nodes[2].update(values)

    # With bytes_max=100, the store is full with one 97-byte value, or with 11 keys.
    using_all_bytes = {"a": "x" * 97}
    using_all_keys = {key: 0 for key in range(11)}
    for values in (using_all_bytes, using_all_keys):
        nodes = Nodes(bytes_max=100)

        nodes.do(nodes[2].update(values))
        nodes.do(enter(5), ms=3000)

        assert raises(raftnow.StoreFull, nodes.do, nodes[2].set("b", 0))
        # The space that is reserved for locks is limited too.
        assert raises(raftnow.StoreFull, nodes.do, enter(7), ms=3000)


def test_only_its_owner_changes_an_ephemeral_key_and_it_ends_with_the_app():
    nodes = Nodes()
    owner = nodes[1]
    other = nodes[2]

    nodes.do(owner.set("a", 1, ephemeral=True))
    nodes.do(owner.set("b", 1, ephemeral=True))
    for call in (other.set("a", 2), other.set("a", 2, ephemeral=True), other.delete("a")):
        assert raises(raftnow.Rejected, nodes.do, call)

    nodes.do(owner.set("a", 2))
    assert nodes.do(owner.add("a")) == 3

    # Once it is deleted, the key has no owner.
    nodes.do(owner.delete("b"))
    nodes.do(other.set("b", "stays"))
    assert nodes.do(other.items()) == [("a", 3), ("b", "stays")]

    # The node makes this call when its app ends.
    owner._backend.end_leases()
    nodes.run(100)
    assert nodes.do(other.items()) == [("b", "stays")]


def test_ephemeral_key_of_an_unreachable_node_is_deleted_until_it_is_set_again():
    nodes = Nodes(ephemeral_s=1)
    node_id = nodes.follower()
    leader = nodes[nodes.leader()]
    nodes.do(nodes[node_id].set("a", 1, ephemeral=True))
    # While its node is reachable, the key outlives `ephemeral_s`.
    nodes.run(1500)

    nodes.isolate(node_id)
    # The key lives for about a second more: it is there after 800 ms, and gone after 1100 ms.
    nodes.run(800)
    assert nodes.do(leader.get("a")) == 1

    # The key expires. It stays deleted after its node reconnects.
    nodes.run(300)
    nodes.testbed.heal()
    nodes.run(300)
    assert nodes.do(nodes[node_id].get("a")) is None

    nodes.do(nodes[node_id].set("a", 2, ephemeral=True))
    nodes.run(1500)
    assert nodes.do(leader.get("a")) == 2


async def try_to_lock(nodes, node_id, timeout, body_ms=0):
    """Wait up to `timeout` seconds for the lock "pump", and then hold it for `body_ms`.

    Return (has_entered, waited_ms).
    """
    began_ms = nodes.testbed.now_ms
    try:
        async with nodes[node_id].lock("pump", timeout=timeout):
            waited_ms = nodes.testbed.now_ms - began_ms
            await nodes.sleep(body_ms)
            return True, waited_ms
    except asyncio.TimeoutError:  # noqa: UP041 (MicroPython has no builtin of that name)
        return False, nodes.testbed.now_ms - began_ms


def test_timeout_limits_the_wait_but_not_the_body():
    nodes = Nodes()

    async def main():
        # Node 1 holds the lock for 1 s, which is far longer than its `timeout`. The timeout limits
        # only the wait for the lock.
        holder = asyncio.create_task(try_to_lock(nodes, 1, timeout=0.2, body_ms=1000))
        await nodes.sleep(200)
        # Meanwhile, attempts with a short timeout give up on time.
        for node_id, timeout in ((1, 0), (2, 0), (2, 0.3)):
            has_entered, waited_ms = await try_to_lock(nodes, node_id, timeout)
            assert not has_entered
            overrun_ms = waited_ms - 1000 * timeout
            assert 0 <= overrun_ms <= 10
        # An attempt with a long timeout outlasts the holder.
        waiter_has_entered, _ = await try_to_lock(nodes, 3, timeout=5)
        holder_has_entered, _ = await holder
        assert waiter_has_entered
        assert holder_has_entered

    nodes.do(main(), ms=2000)


def test_timeout_of_zero_acquires_a_free_lock_even_before_its_last_release_is_committed():
    nodes = Nodes()

    async def main():
        # Node 2 takes the lock again right after each release.
        for timeout in (0, 0, 0.001):
            has_entered, _ = await try_to_lock(nodes, 2, timeout)
            assert has_entered
        await nodes.sleep(50)
        # When three nodes try at the same time, only one of them enters.
        attempts = [try_to_lock(nodes, node_id, timeout=0, body_ms=200) for node_id in (1, 2, 3)]
        results = await together(*attempts)
        assert sorted([has_entered for has_entered, _ in results]) == [False, False, True]

    nodes.do(main(), ms=1500)


def test_wait_without_a_quorum_ends_and_leaves_no_lock_behind():
    nodes = Nodes()
    node_id = nodes.follower()

    nodes.isolate(node_id)
    assert nodes.do(try_to_lock(nodes, node_id, timeout=0.5), ms=600) == (False, 500)
    # A timeout of 0 allows one attempt, which fails only after three seconds without a quorum.
    assert nodes.do(try_to_lock(nodes, node_id, timeout=0), ms=3100) == (False, 3000)

    nodes.testbed.heal()
    nodes.run(700)
    assert nodes.do(nodes[nodes.leader()].holder("pump")) is None


def test_holder_names_the_node_that_is_inside():
    nodes = Nodes()

    async def main():
        assert await nodes[1].holder("pump") is None
        async with nodes[2].lock("pump"):
            for cluster in nodes.clusters.values():
                _, node_2, _ = cluster.nodes
                assert await cluster.holder("pump") == node_2
                assert await cluster.holder("other") is None
        assert await nodes[2].holder("pump", stale=True) is None

    nodes.do(main(), ms=1000)
    nodes.isolate(3)

    # Like any other read, this one needs a quorum.
    raises(raftnow.Unavailable, nodes.do, nodes[3].holder("pump"), ms=3500)


def test_bad_timeout_raises_at_once():
    cluster = Nodes()[1]
    for kind, timeout in ((ValueError, -1), (ValueError, float("nan")), (TypeError, "5")):
        error = raises(kind, lambda timeout=timeout: cluster.lock("pump", timeout=timeout))
        assert "timeout must be" in str(error)
