"""Calls that a script makes at once: their order, their pace and their timeouts."""

import asyncio
import itertools
from collections import Counter
from random import Random

import pytest

import raftnow
from raftnow.client.connection.link import Link
from raftnow.raft.state.sessions import commands_entry
from raftnow.raft.wire.message import SESSION_COMMAND
from tests.support.demo_cluster import DemoCluster, is_forward


@pytest.fixture
def demo():
    with DemoCluster(nodes=3) as demo:
        yield demo


def run(demo, script, **options):
    """Return `await script(cluster)`, and the seconds that it has taken."""

    async def connect_and_run():
        async with raftnow.connect(demo.cluster.path, **options) as cluster:
            began_ms = demo.world.now_ms
            return await script(cluster), (demo.world.now_ms - began_ms) / 1000

    return asyncio.run(connect_and_run())


def sets(cluster, count):
    writes = (cluster.set(f"k{number % 200}", number) for number in range(count))
    return asyncio.gather(*writes, return_exceptions=True)


def random_write(cluster, model, random):
    """Return a write, and its result if all writes take effect once, in the order of the calls."""
    key, other = random.sample(sorted(model), 2)
    value = random.randrange(1000)
    match random.choice(["add", "add", "set", "cas", "update"]):
        case "add":
            model[key] += value
            return cluster.add(key, value), model[key]
        case "set":
            model[key] = value
            return cluster.set(key, value), None
        case "cas":
            expected, model[key] = model[key], value
            return cluster.cas(key, expected, value), True
    model[key] = value
    return cluster.update({key: value}, expect={other: model[other]}), True


@pytest.mark.costly
@pytest.mark.parametrize("keys", [12, 3, 60])
def test_writes_keep_their_order_and_apply_once_under_loss_and_failovers(demo, keys):
    random = Random()
    model = {f"k{number}": 0 for number in range(keys)}
    demo.world.links.lose(0.05)
    demo.network.loses = lambda _: random.random() < 0.1

    async def script(cluster):
        await asyncio.gather(*(cluster.set(key, 0) for key in model))
        writes, expected = zip(
            *(random_write(cluster, model, random) for _ in range(300)), strict=False
        )
        results = asyncio.gather(*writes)
        first_term = demo.nodes[1].raft.term
        while not (await asyncio.wait([results], timeout=random.uniform(0.5, 2)))[0]:
            if leader := demo.world.leader():
                demo.kill(leader)
                await asyncio.wait([results], timeout=2)
                demo.revive(leader)
        assert demo.nodes[1].raft.term > first_term or demo.nodes[2].raft.term > first_term
        assert results.result() == list(expected)
        assert dict(await cluster.items("k")) == model

    run(demo, script, timeout=30)


@pytest.mark.costly
def test_long_queue_is_fast_times_nothing_out_and_leaves_another_client_served(demo):
    async def script(cluster):
        async with raftnow.connect(demo.cluster.path) as other:
            await other.set("other", 0)
            results = sets(cluster, 600)
            slowest_ms = 0
            while not (await asyncio.wait([results], timeout=0.1))[0]:
                await other.add("other")
                slowest_ms = max(slowest_ms, other.last_write.elapsed_ms)
        return results.result(), slowest_ms

    (results, slowest_ms), seconds = run(demo, script, timeout=1)

    assert results == [None] * 600
    assert 600 / seconds >= 75
    assert 0 < slowest_ms < 100


@pytest.mark.costly
def test_work_for_each_write_does_not_grow_with_the_queue(demo, monkeypatch):
    polls = []
    poll = Link.poll
    monkeypatch.setattr(Link, "poll", lambda link: polls.append(link) or poll(link))

    run(demo, lambda cluster: sets(cluster, 50))
    few = len(polls)
    run(demo, lambda cluster: sets(cluster, 200))

    assert len(polls) - few < 5 * few


@pytest.mark.costly
def test_whole_queue_fails_after_one_timeout_without_a_quorum(demo):
    async def script(cluster):
        await cluster.set("a", 1)
        demo.kill(2, 3)
        return await sets(cluster, 500)

    results, seconds = run(demo, script, timeout=2)

    assert seconds < 2.5
    assert {type(result) for result in results[:8]} == {raftnow.Indeterminate}
    assert {type(result) for result in results[8:]} == {raftnow.Unavailable}


def test_write_that_is_cancelled_in_the_queue_lets_no_later_one_overtake(demo):
    async def script(cluster):
        await cluster.set("a", 0)
        lost = iter([True])
        demo.network.loses = lambda datagram: is_forward(datagram) and next(lost, False)
        first, second, third = (asyncio.create_task(cluster.set("a", n)) for n in (1, 2, 3))
        await asyncio.sleep(0.05)
        second.cancel()
        await asyncio.gather(first, third)
        return await cluster.get("a")

    assert run(demo, script)[0] == 3


async def every(seconds, count, write):
    """Start `write()` at regular intervals, as a callback would, and return all results."""
    tasks = []
    for _ in range(count):
        tasks.append(asyncio.create_task(write()))
        await asyncio.sleep(seconds)
    return await asyncio.gather(*tasks, return_exceptions=True)


@pytest.mark.costly
def test_writes_that_come_faster_than_a_round_trip_succeed_again_after_an_outage(demo):
    async def script(cluster):
        await cluster.set("a", 0)
        demo.network.delay_ms = 20
        demo.network.is_down = True
        asyncio.get_running_loop().call_later(4, setattr, demo.network, "is_down", False)
        return await every(0.04, 250, lambda: cluster.set("a", 1))

    assert run(demo, script, timeout=2)[0][-50:] == [None] * 50


@pytest.mark.costly
def test_cancelled_writes_do_not_delay_later_ones(demo):
    keys = iter(range(1000))

    async def script(cluster):
        await every(0.005, 1000, lambda: asyncio.wait_for(cluster.set(next(keys) % 200, 1), 1))
        began_ms = demo.world.now_ms
        await cluster.set("a", 1)
        return demo.world.now_ms - began_ms

    assert run(demo, script)[0] < 300


def tasks_of(*calls):
    return [asyncio.create_task(call) for call in calls]


def count_writes(demo):
    """Return a list that gets each frame of a write from now on."""
    frames = []
    demo.network.loses = lambda datagram: is_forward(datagram) and frames.append(datagram)
    return frames


@pytest.mark.parametrize("calls", [3, 4, 2000])
def test_many_waiting_adds_are_sent_as_three(demo, calls):
    async def script(cluster):
        await cluster.set("a", 0)
        frames = count_writes(demo)
        await asyncio.gather(*(cluster.add("a") for _ in range(calls)))
        return await cluster.get("a"), len(frames)

    assert run(demo, script)[0] == (calls, 3)


@pytest.mark.parametrize("calls, sent", [(3, 3), (4, 3), (3000, 4)])
def test_only_the_last_three_of_many_waiting_sets_are_sent(demo, calls, sent):
    async def script(cluster):
        await cluster.set("a", 0)
        frames = count_writes(demo)
        await asyncio.gather(*(cluster.set("a", number + 1) for number in range(calls)))
        return await cluster.get("a"), len(frames)

    assert run(demo, script)[0] == (calls, sent)


def test_set_that_would_give_way_to_a_rejected_one_is_sent():
    async def script(cluster):
        await cluster.update({"a": "", "filler": "x" * 128})
        values = "1", "2", *3 * ["x" * 128]
        writes = (cluster.set("a", value) for value in values)
        return await asyncio.gather(*writes, return_exceptions=True), await cluster.get("a")

    with DemoCluster(nodes=3, bytes_max=256) as demo:
        (results, value), _ = run(demo, script)

    assert [type(result) for result in results] == 2 * [type(None)] + 3 * [raftnow.StoreFull]
    assert value == "2"


@pytest.mark.parametrize("wait_s", [0, 0.1])
def test_set_that_would_give_way_to_a_cancelled_one_is_sent(demo, wait_s):
    async def script(cluster):
        demo.network.is_down = True  # The client gets no session, and so sends no write.
        first, second, *others = tasks_of(*(cluster.set("a", number) for number in range(1, 6)))
        await asyncio.sleep(wait_s)
        for task in others:
            task.cancel()
        await asyncio.sleep(0.01)
        demo.network.is_down = False
        await asyncio.gather(first, second)
        return await cluster.get("a")

    assert run(demo, script)[0] == 2


@pytest.mark.costly
def test_merged_adds_return_their_own_sums_and_only_those_that_overflow_fail(demo):
    async def script(cluster):
        await cluster.set("a", 2**31 - 1 - 30)
        adds = (cluster.add("a", 3, ttl=5) for _ in range(14))
        results = await asyncio.gather(*adds, return_exceptions=True)
        await cluster.sleep(7)
        return results, await cluster.get("a")

    (results, value), _ = run(demo, script)

    assert results[:10] == list(range(2**31 - 1 - 27, 2**31, 3))
    assert [type(result) for result in results[10:]] == 4 * [raftnow.Rejected]
    assert value is None


@pytest.mark.costly
@pytest.mark.parametrize("keys", [1, 12])
@pytest.mark.parametrize("gap_s", [0.02, 0], ids=["stream", "burst"])
def test_outage_leaves_few_adds_indeterminate_and_the_others_safe_to_repeat(demo, keys, gap_s):
    names = itertools.cycle(range(keys))

    async def script(cluster):
        await cluster.set("a", 0)
        demo.network.loses = is_forward  # The host still hears the nodes.
        asyncio.get_running_loop().call_later(6, setattr, demo.network, "loses", lambda _: False)
        results = await every(gap_s, 400, lambda: cluster.add(f"k{next(names)}"))
        return results, sum(value for _, value in await cluster.items("k"))

    (results, stored), _ = run(demo, script, timeout=2)

    kinds = Counter(map(type, results))
    assert 0 < kinds[raftnow.Indeterminate] <= 6 * min(keys, 8)  # one a second in each turn
    assert kinds.keys() <= {int, raftnow.Indeterminate, raftnow.Unavailable}
    assert kinds[int] <= stored <= kinds[int] + kinds[raftnow.Indeterminate]


@pytest.mark.costly
@pytest.mark.parametrize("delay_ms, limit_s", [(700, None), (50, 3.02)], ids=["slow", "impatient"])
def test_stream_of_adds_succeeds_again_after_an_outage(demo, delay_ms, limit_s):
    async def script(cluster):
        await cluster.set("a", 0)
        demo.network.delay_ms = delay_ms
        demo.network.loses = is_forward
        asyncio.get_running_loop().call_later(7, setattr, demo.network, "loses", lambda _: False)
        return await every(0.02, 800, lambda: asyncio.wait_for(cluster.add("a"), limit_s))

    results, _ = run(demo, script, timeout=3)

    assert {type(result) for result in results[-200:]} == {int}


def test_cancelled_write_is_not_applied_after_a_later_one_while_an_older_one_is_pending(demo):
    async def script(cluster):
        await cluster.set("pump", False)
        held = []
        demo.network.loses = lambda datagram: is_forward(datagram) and not held.append(datagram)
        older, on = tasks_of(cluster.set("other", 1), cluster.set("pump", True))
        await asyncio.sleep(0.05)
        assert len(held) == 2
        on.cancel()
        demo.network.loses = lambda datagram: False
        (given_up,) = [c for c in cluster._client._commands._pending.values() if b"pump" in c.data]
        await cluster.set("pump", False)

        # A follower passes on the copy of the cancelled write only now.
        entry = commands_entry(given_up.session, given_up.sequence, 1, given_up.data)
        demo.world.admin.touch(1, lambda raft: raft.propose(entry, SESSION_COMMAND))
        await older
        await cluster.sleep(0.2)
        return await cluster.get("pump")

    assert run(demo, script)[0] is False


def test_script_can_write_after_it_has_cancelled_all_tasks(demo):
    async def script(cluster):
        tasks_of(*(cluster.set("pump", number) for number in range(9)))
        await asyncio.sleep(0.001)
        for task in asyncio.all_tasks() - {asyncio.current_task()}:
            task.cancel()
        await asyncio.wait_for(cluster.set("pump", "off"), 5)
        return await cluster.get("pump")

    assert run(demo, script)[0] == "off"


@pytest.mark.costly
def test_many_reads_at_once_all_succeed(demo):
    async def script(cluster):
        return await asyncio.gather(*(cluster.get(n, 7, stale=n % 5 == 0) for n in range(9, 1009)))

    assert run(demo, script, timeout=2)[0] == [7] * 1000


@pytest.mark.costly
def test_reads_without_a_quorum_fail_together_and_delay_no_stale_read(demo):
    async def script(cluster):
        await cluster.set("a", 7)
        demo.kill(2, 3)
        reads = asyncio.gather(*(cluster.get("a") for _ in range(100)), return_exceptions=True)
        await asyncio.sleep(0.1)
        assert await asyncio.wait_for(cluster.get("a", stale=True), 0.5) == 7
        return await reads

    results, seconds = run(demo, script, timeout=1)

    assert {type(result) for result in results} == {raftnow.Unavailable}
    assert seconds < 2.5


@pytest.mark.costly
def test_stream_of_reads_does_not_fall_behind(demo):
    keys = itertools.cycle("abcdefghi")

    async def script(cluster):
        return await every(0.005, 1000, lambda: cluster.get(next(keys), 7))

    results, seconds = run(demo, script)

    assert results == [7] * 1000
    assert seconds < 6


def test_write_is_sent_if_tasks_start_eagerly(demo):
    """A loop may run a new task's first step inside `create_task`."""

    def eager_task(loop, coroutine):
        if coroutine.__name__ == "_serve":
            coroutine.send(None)
        return asyncio.Task(coroutine, loop=loop)

    async def script(cluster):
        asyncio.get_running_loop().set_task_factory(eager_task)
        await cluster.set("a", 1)
        return await cluster.get("a")

    assert run(demo, script)[0] == 1


def test_closed_connection_does_not_use_its_link(demo, monkeypatch):
    async def script():
        async with raftnow.connect(demo.cluster.path) as cluster:
            demo.network.is_down = True
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(cluster.set("a", 1), 0.1)
        polls = []
        monkeypatch.setattr(Link, "poll", polls.append)
        await asyncio.sleep(0.1)
        return polls

    assert asyncio.run(script()) == []
